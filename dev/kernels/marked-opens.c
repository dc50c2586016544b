// Opens numbered paths while other processes keep the BPF programs of the same CPU busy.
//
//   marked-opens PREFIX COUNT LOOPS
//
// It opens PREFIX1 to PREFIX<COUNT>, beside LOOPS processes that open a harmless file without
// pause. It sleeps before each open. When it wakes up, it preempts one of the loops, which is often
// in the middle of a BPF program.
#define _GNU_SOURCE
#include <err.h>
#include <fcntl.h>
#include <sched.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <unistd.h>

#define PAUSE_MICROSECONDS 3000

static void stay_on_this_cpu(void)
{
	cpu_set_t cpus;
	CPU_ZERO(&cpus);
	CPU_SET(sched_getcpu(), &cpus);
	if (sched_setaffinity(0, sizeof(cpus), &cpus) != 0)
		err(1, "failed to choose a CPU");
}

// Starts a process that opens a file until this process ends, and waits until it has begun.
static void start_loop(void)
{
	int started[2];
	char byte;
	if (pipe(started) != 0)
		err(1, "failed to create a pipe");

	pid_t child = fork();
	if (child < 0)
		err(1, "failed to start a loop");
	if (child == 0) {
		prctl(PR_SET_PDEATHSIG, SIGKILL);
		close(started[1]);
		for (;;)
			close(open("/usr/bin/true", O_RDONLY));
	}

	close(started[1]);
	if (read(started[0], &byte, 1) != 0)
		err(1, "failed to wait for a loop");
	close(started[0]);
}

int main(int argc, char **argv)
{
	if (argc != 4)
		errx(2, "usage: marked-opens PREFIX COUNT LOOPS");
	const char *prefix = argv[1];
	int count = atoi(argv[2]);
	int loops = atoi(argv[3]);

	stay_on_this_cpu();
	for (int loop = 0; loop < loops; loop++)
		start_loop();

	for (int number = 1; number <= count; number++) {
		char path[256];
		snprintf(path, sizeof(path), "%s%d", prefix, number);
		usleep(PAUSE_MICROSECONDS);
		// The path does not exist. The attempt is the event.
		open(path, O_RDONLY);
	}
	return 0;
}
