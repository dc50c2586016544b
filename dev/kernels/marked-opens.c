// Opens numbered paths while other processes keep the BPF programs busy on the same CPU.
//
//   marked-opens PREFIX COUNT LOOPS [LOAD]
//
// Opens PREFIX1 through PREFIX<COUNT> while LOOPS background processes run a tight loop. Sleeping
// before each open makes this process preempt a background process when it wakes up, often in the
// middle of a BPF program. LOAD selects the loop:
//
//   open      opens a harmless file (the default)
//   idle      makes a syscall that no rule needs, at the lowest scheduling priority
//   pipe      exchanges messages with the other background processes
//   io_uring  submits no-op requests at the lowest priority; the marked opens use io_uring too
#define _GNU_SOURCE
#include <err.h>
#include <fcntl.h>
#include <linux/io_uring.h>
#include <sched.h>
#include <signal.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <sys/wait.h>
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

static const char *load = "open";
static int messages[2];

static bool is_load(const char *name)
{
	return strcmp(load, name) == 0;
}

// Runs a request on this process's ring, which is created on first use.
static void submit(struct io_uring_sqe request)
{
	static struct io_uring_params params;
	static struct io_uring_sqe *entry;
	static char *queues;
	static int ring;

	if (!entry) {
		int access = PROT_READ | PROT_WRITE;
		ring = syscall(SYS_io_uring_setup, 1, &params);
		queues = mmap(NULL, params.sq_off.array, access, MAP_SHARED, ring,
			      IORING_OFF_SQ_RING);
		entry = mmap(NULL, sizeof(*entry), access, MAP_SHARED, ring, IORING_OFF_SQES);
		if (queues == MAP_FAILED || entry == MAP_FAILED)
			err(1, "failed to set up io_uring");
	}

	*entry = request;
	++*(unsigned *)(queues + params.sq_off.tail);
	if (syscall(SYS_io_uring_enter, ring, 1, 1, IORING_ENTER_GETEVENTS, NULL, 0) != 1)
		err(1, "failed to submit a request");
	++*(unsigned *)(queues + params.cq_off.head);
}

static void run_load(int number)
{
	char message[512] = {};

	if (is_load("idle") || is_load("io_uring"))
		sched_setscheduler(0, SCHED_IDLE, &(struct sched_param){});

	while (is_load("open"))
		close(open("/usr/bin/true", O_RDONLY));
	while (is_load("idle"))
		getppid();
	while (is_load("io_uring"))
		submit((struct io_uring_sqe){ .opcode = IORING_OP_NOP });
	while (is_load("pipe"))
		if ((number % 2 ? read(messages[0], message, sizeof(message))
				: write(messages[1], message, sizeof(message))) < 0)
			err(1, "failed to use the pipe");
	errx(2, "unknown load '%s'", load);
}

// Forks a child and waits for it to start. The child runs the load until its parent exits.
static pid_t spawn_loop(int number)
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
		run_load(number);
	}

	close(started[1]);
	if (read(started[0], &byte, 1) != 0)
		err(1, "failed to wait for child to start");
	close(started[0]);
	return child;
}

int main(int argc, char **argv)
{
	if (argc != 4 && argc != 5)
		errx(2, "usage: marked-opens PREFIX COUNT LOOPS [LOAD]");
	const char *prefix = argv[1];
	int count = atoi(argv[2]);
	int loops = atoi(argv[3]);
	if (argc == 5)
		load = argv[4];
	if (pipe(messages) != 0)
		err(1, "failed to create a pipe");

	pid_t children[loops + 1];
	pin_to_current_cpu();
	for (int loop = 0; loop < loops; loop++)
		children[loop] = spawn_loop(loop);

	for (int number = 1; number <= count; number++) {
		char path[256];
		snprintf(path, sizeof(path), "%s%d", prefix, number);
		usleep(DELAY_US);
		// The path doesn't exist, but a failed open still generates an event.
		if (is_load("io_uring"))
			submit((struct io_uring_sqe){ .opcode = IORING_OP_OPENAT,
						      .fd = AT_FDCWD,
						      .addr = (unsigned long)path });
		else
			open(path, O_RDONLY);
	}

	// A child that is still preempted in a BPF program could hide the scenario's next event.
	for (int loop = 0; loop < loops; loop++)
		kill(children[loop], SIGKILL);
	while (wait(NULL) > 0)
		continue;
	return 0;
}
