/*
 * Opens FILE repeatedly while other threads interfere:
 *   races replace|close TIMES FILE     replace or close the new descriptor
 *   races flood TIMES FILE OTHER...    open the OTHER files in a tight loop
 */
#include <fcntl.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

/* Rounds of interference before the first open, enough to fill the ring buffer. */
#define WARMUP_ROUNDS 200000
/* Cuts the warmup short under emulation, where it would otherwise outlast the 60-second alarm. */
#define WARMUP_SECONDS_MAX 20

static _Atomic long rounds;
static char **other_files;
static int other_count, decoy, next_fd, should_replace;

static void *interfere(void *unused)
{
	for (;; rounds++) {
		if (other_count)
			close(open(other_files[rounds % other_count], O_RDONLY));
		else if (!should_replace)
			close(next_fd);
		else if (fcntl(next_fd, F_GETFD) >= 0)
			dup2(decoy, next_fd);
	}
}

int main(int argc, char **argv)
{
	pthread_t thread;

	alarm(60);
	should_replace = !strcmp(argv[1], "replace");
	other_files = argv + 4;
	other_count = argc - 4;
	decoy = open("/dev/null", O_RDONLY);
	/* Find the lowest free descriptor, which the next open will return. */
	close(next_fd = dup(decoy));

	/* Flooding uses four threads. Replacing or closing the descriptor only needs one. */
	for (int i = 0; i < (other_count ? 4 : 1); i++)
		pthread_create(&thread, NULL, interfere, NULL);
	for (time_t start = time(NULL);
	     rounds < WARMUP_ROUNDS && time(NULL) - start < WARMUP_SECONDS_MAX;)
		usleep(1000);

	for (int i = atoi(argv[2]); i > 0; i--) {
		int fd = open(argv[3], O_RDONLY);

		usleep(1000);
		close(fd);
		if (!other_count)
			close(next_fd);
	}
}
