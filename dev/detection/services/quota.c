// Measures a document. Deliberately vulnerable to command injection: see takeovers.py.
#define _GNU_SOURCE
#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static void respond(FILE *client)
{
	char line[2048], name[1024] = "";
	size_t length = 0;

	while (fgets(line, sizeof(line), client) && strcmp(line, "\r\n"))
		sscanf(line, "Content-Length: %zu", &length);
	if (length >= sizeof(name) || !fread(name, length, 1, client))
		return;

	snprintf(line, sizeof(line), "du -s . | awk '{ print $1 }'; wc -c %s", name);
	FILE *helper = popen(line, "r");
	dprintf(fileno(client), "HTTP/1.0 200 OK\r\n\r\n");
	while (fgets(line, sizeof(line), helper))
		dprintf(fileno(client), "%s", line);
	pclose(helper);
}

int main(void)
{
	struct sockaddr_in address = { AF_INET, htons(atoi(getenv("PORT"))) };
	int listener = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);

	if (bind(listener, &address, sizeof(address)) || listen(listener, 8))
		return 1;
	for (;;) {
		FILE *client = fdopen(accept4(listener, NULL, NULL, SOCK_CLOEXEC), "r");
		respond(client);
		fclose(client);
	}
}
