// Repeats an operation, and prints the lower quartile and the mean of its duration in nanoseconds,
// and the number of runs.
//
//   repeat OPERATION MILLISECONDS [FILE-TO-OPEN]
//   repeat idle COUNT
//
// The second form starts idle processes, prints a line, and runs until standard input is closed.
// Any error is fatal, so that a failing operation can't pass for a fast one.
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <err.h>
#include <fcntl.h>
#include <linux/io_uring.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#ifdef __aarch64__
#define LIBC_PATH "/usr/lib/aarch64-linux-gnu/libc.so.6"
#else
#define LIBC_PATH "/usr/lib/x86_64-linux-gnu/libc.so.6"
#endif

#define RING_ENTRIES 32
// Enough for a second of the fastest operation.
#define SAMPLES_MAX (1 << 20)

#define CHECK(call) check(call, #call)

static long check(long result, const char *call)
{
	if (result == -1)
		err(1, "%s", call);
	return result;
}

static void call_getppid(void)
{
	syscall(SYS_getppid);
}

static const char *path = LIBC_PATH;

static void open_and_close(void)
{
	close(CHECK(open(path, O_RDONLY)));
}

static void create_and_delete(void)
{
	static long serial;
	char name[64];

	snprintf(name, sizeof(name), "/dev/shm/repeat-%ld", serial++);
	close(CHECK(open(name, O_WRONLY | O_CREAT | O_EXCL, 0600)));
	CHECK(unlink(name));
}

static void fork_and_exec(void)
{
	if (CHECK(fork()) == 0)
		CHECK(execl("/usr/bin/true", "true", NULL));

	int status;
	CHECK(wait(&status));
	if (status != 0)
		errx(1, "the child failed");
}

static struct sockaddr_in address;
static int listener, client, server;

static int bind_to_loopback(int type)
{
	int fd = CHECK(socket(AF_INET, type, 0));
	socklen_t length = sizeof(address);

	address.sin_family = AF_INET;
	address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
	CHECK(bind(fd, &address, length));
	CHECK(getsockname(fd, &address, &length));
	return fd;
}

static void set_up_listener(void)
{
	listener = bind_to_loopback(SOCK_STREAM);
	CHECK(listen(listener, 1));
}

static void connect_and_accept(void)
{
	client = CHECK(socket(AF_INET, SOCK_STREAM, 0));
	CHECK(connect(client, &address, sizeof(address)));
	server = CHECK(accept(listener, NULL, NULL));
}

// Closing normally would leave sockets in TIME_WAIT, which slow down later runs.
static void reset_connection(void)
{
	struct linger reset = { .l_onoff = 1, .l_linger = 0 };

	CHECK(setsockopt(client, SOL_SOCKET, SO_LINGER, &reset, sizeof(reset)));
	close(client);
	close(server);
}

static void connect_and_reset(void)
{
	connect_and_accept();
	reset_connection();
}

static void set_up_tcp(void)
{
	int enabled = 1;

	set_up_listener();
	connect_and_accept();
	CHECK(setsockopt(client, IPPROTO_TCP, TCP_NODELAY, &enabled, sizeof(enabled)));
}

static void transfer_tcp_message(void)
{
	char message[64] = {};

	CHECK(send(client, message, sizeof(message), 0));
	CHECK(recv(server, message, sizeof(message), MSG_WAITALL));
}

// Unlike an empty connection, this one is also reported when it ends.
static void send_request(void)
{
	connect_and_accept();
	transfer_tcp_message();
	reset_connection();
}

static void set_up_udp(void)
{
	server = bind_to_loopback(SOCK_DGRAM);
	client = CHECK(socket(AF_INET, SOCK_DGRAM, 0));
}

static void transfer_udp_datagram(void)
{
	char message[64] = {};

	CHECK(sendto(client, message, sizeof(message), 0, &address, sizeof(address)));
	CHECK(recv(server, message, sizeof(message), 0));
}

static int ring;
static unsigned *submission_tail, *completion_head;

static void set_up_ring(void)
{
	struct io_uring_params params = {};
	ring = CHECK(syscall(SYS_io_uring_setup, RING_ENTRIES, &params));

	char *queues = mmap(NULL, params.sq_off.array + RING_ENTRIES * sizeof(unsigned),
			    PROT_READ | PROT_WRITE, MAP_SHARED, ring, IORING_OFF_SQ_RING);
	if (queues == MAP_FAILED)
		err(1, "failed to map the ring");
	submission_tail = (unsigned *)(queues + params.sq_off.tail);
	completion_head = (unsigned *)(queues + params.cq_off.head);
}

// Queues a request, and submits the queue once it's full. A new ring's entries are zeroed, which
// makes them IORING_OP_NOP.
static void queue_nop_request(void)
{
	if (++*submission_tail % RING_ENTRIES != 0)
		return;

	if (CHECK(syscall(SYS_io_uring_enter, ring, RING_ENTRIES, RING_ENTRIES,
			  IORING_ENTER_GETEVENTS, NULL, 0)) != RING_ENTRIES)
		errx(1, "the kernel rejected a request");
	*completion_head += RING_ENTRIES;
}

static const struct operation {
	const char *name;
	void (*set_up)(void);
	void (*run)(void);
	// Fast operations are timed in batches to amortize reading the clock.
	int batch_size;
} operations[] = {
	{ "getppid", NULL, call_getppid, 64 },
	{ "open", NULL, open_and_close, 8 },
	{ "file", NULL, create_and_delete, 1 },
	{ "exec", NULL, fork_and_exec, 1 },
	{ "connect", set_up_listener, connect_and_reset, 1 },
	{ "request", set_up_listener, send_request, 1 },
	{ "tcp", set_up_tcp, transfer_tcp_message, 1 },
	{ "udp", set_up_udp, transfer_udp_datagram, 1 },
	{ "io_uring", set_up_ring, queue_nop_request, RING_ENTRIES },
};

static const struct operation *find_operation(const char *name)
{
	for (size_t index = 0; index < sizeof(operations) / sizeof(*operations); index++)
		if (strcmp(operations[index].name, name) == 0)
			return &operations[index];
	errx(2, "unknown operation '%s'", name);
}

static long now_ns(void)
{
	struct timespec time;
	clock_gettime(CLOCK_MONOTONIC, &time);
	return time.tv_sec * 1000000000 + time.tv_nsec;
}

// Returns the number of samples.
static int collect_samples(const struct operation *operation, long duration_ns, double *samples)
{
	long start = now_ns();
	long deadline = start + duration_ns;
	int count = 0;

	do {
		for (int run = 0; run < operation->batch_size; run++)
			operation->run();

		long end = now_ns();
		samples[count++] = (double)(end - start) / operation->batch_size;
		start = end;
	} while (start < deadline && count < SAMPLES_MAX);
	return count;
}

static int compare_samples(const void *left, const void *right)
{
	double difference = *(const double *)left - *(const double *)right;
	return (difference > 0) - (difference < 0);
}

static int run_idle_processes(int count)
{
	for (int index = 0; index < count; index++)
		if (CHECK(fork()) == 0) {
			char byte;
			_exit(read(STDIN_FILENO, &byte, 1));
		}

	dprintf(STDOUT_FILENO, "started\n");
	while (wait(NULL) > 0)
		continue;
	return 0;
}

int main(int argc, char **argv)
{
	static double samples[SAMPLES_MAX];

	if (argc < 3)
		errx(2, "usage: repeat OPERATION MILLISECONDS [FILE-TO-OPEN] | repeat idle COUNT");
	if (strcmp(argv[1], "idle") == 0)
		return run_idle_processes(atoi(argv[2]));

	const struct operation *operation = find_operation(argv[1]);
	long duration_ns = atol(argv[2]) * 1000000;
	if (argc > 3)
		path = argv[3];

	if (operation->set_up)
		operation->set_up();
	// Warm up the caches, and give the agent time to process this program's exec.
	int warm_up_count = collect_samples(operation, duration_ns / 4, samples);
	int count = collect_samples(operation, duration_ns, samples);

	double sum = 0;
	for (int index = 0; index < count; index++)
		sum += samples[index];
	qsort(samples, count, sizeof(*samples), compare_samples);
	printf("%.1f %.1f %d\n", samples[count / 4], sum / count,
	       (warm_up_count + count) * operation->batch_size);
	return 0;
}
