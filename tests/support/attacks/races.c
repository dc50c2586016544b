/*
 * Opens FILE several times while other threads interfere:
 *   races replace|close TIMES FILE     they replace or close the new descriptor
 *   races flood TIMES FILE OTHER...    they open other files without pause
 */
#include <fcntl.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

/* The rounds of interference before the first open. They are enough to fill the ring buffer. */
#define ROUNDS_BEFORE 200000
/* The longest wait for these rounds. An emulated machine would not finish them before the alarm. */
#define SECONDS_BEFORE_MAX 20

static _Atomic long rounds;
static char **others;
static int other_count, decoy, next, replaces;

static void *interfere(void *unused)
{
	for (;; rounds++) {
		if (other_count)
			close(open(others[rounds % other_count], O_RDONLY));
		else if (!replaces)
			close(next);
		else if (fcntl(next, F_GETFD) >= 0)
			dup2(decoy, next);
	}
}

/*
 * Usage: races replace|close|flood TIMES FILE [OTHER...]
 *
 * Starts threads that replace or close each new descriptor, or that flood the agent with opens of
 * the OTHER files. Lets them run for a while, and then opens FILE TIMES times.
 */
int main(int count, char **arguments)
{
	pthread_t thread;

	alarm(60);
	replaces = !strcmp(arguments[1], "replace");
	others = arguments + 4;
	other_count = count - 4;
	decoy = open("/dev/null", O_RDONLY);
	/* `next` is the lowest free descriptor, which the next open will return. */
	close(next = dup(decoy));

	/* A flood has four threads; replacing or closing the descriptor needs only one. */
	for (int i = 0; i < (other_count ? 4 : 1); i++)
		pthread_create(&thread, NULL, interfere, NULL);
	for (time_t start = time(NULL);
	     rounds < ROUNDS_BEFORE && time(NULL) - start < SECONDS_BEFORE_MAX;)
		usleep(1000);

	for (int i = atoi(arguments[2]); i > 0; i--) {
		int fd = open(arguments[3], O_RDONLY);

		usleep(1000);
		close(fd);
		if (!other_count)
			close(next);
	}
}
