// Opens numbered paths while other processes keep the BPF programs busy on the same CPU.
//
//   marked-opens PREFIX COUNT LOOPS
//
// Opens PREFIX1 through PREFIX<COUNT> while LOOPS background processes open a harmless file in a
// tight loop. Sleeping before each open makes this process preempt a background process when it
// wakes up, often in the middle of a BPF program.
#define _GNU_SOURCE
#include <err.h>
#include <fcntl.h>
#include <sched.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <unistd.h>

#define DELAY_US 3000

static void pin_to_current_cpu(void)
{
	cpu_set_t cpus;
	CPU_ZERO(&cpus);
	CPU_SET(sched_getcpu(), &cpus);
	if (sched_setaffinity(0, sizeof(cpus), &cpus) != 0)
		err(1, "failed to set CPU affinity");
}

// Forks a child and waits for it to start. The child opens a file in a loop until its parent exits.
static void spawn_open_loop(void)
{
	int started[2];
	char byte;
	if (pipe(started) != 0)
		err(1, "failed to create a pipe");

	pid_t child = fork();
	if (child < 0)
		err(1, "failed to fork");
	if (child == 0) {
		prctl(PR_SET_PDEATHSIG, SIGKILL);
		close(started[1]);
		for (;;)
			close(open("/usr/bin/true", O_RDONLY));
	}

	close(started[1]);
	if (read(started[0], &byte, 1) != 0)
		err(1, "failed to wait for child to start");
	close(started[0]);
}

int main(int argc, char **argv)
{
	if (argc != 4)
		errx(2, "usage: marked-opens PREFIX COUNT LOOPS");
	const char *prefix = argv[1];
	int count = atoi(argv[2]);
	int loops = atoi(argv[3]);

	pin_to_current_cpu();
	for (int loop = 0; loop < loops; loop++)
		spawn_open_loop();

	for (int number = 1; number <= count; number++) {
		char path[256];
		snprintf(path, sizeof(path), "%s%d", prefix, number);
		usleep(DELAY_US);
		// The path doesn't exist, but a failed open still generates an event.
		open(path, O_RDONLY);
	}
	return 0;
}
