// A stub DNS server on 127.0.0.1 that resolves every name to 127.0.0.2.
//
// Daemonizes once it's listening. Queries must not have anything after the question section.
#include <arpa/inet.h>
#include <err.h>
#include <string.h>
#include <unistd.h>

#define QUERY_BYTES_MAX 512
#define HEADER_BYTES 12

// An A record for the queried name.
static const unsigned char record[] = { 0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 60, 0, 4, 127, 0, 0, 2 };

int main(void)
{
	struct sockaddr_in address = { AF_INET, htons(53), { htonl(INADDR_LOOPBACK) }, { 0 } };
	int server = socket(AF_INET, SOCK_DGRAM, 0);

	if (bind(server, (struct sockaddr *)&address, sizeof(address)) || daemon(0, 0))
		err(1, "failed to start");

	for (;;) {
		unsigned char message[QUERY_BYTES_MAX + sizeof(record)];
		socklen_t addrlen = sizeof(address);
		ssize_t length = recvfrom(server, message, QUERY_BYTES_MAX, 0,
					  (struct sockaddr *)&address, &addrlen);

		if (length < HEADER_BYTES)
			continue;

		// Turn the query into a NOERROR response with one answer.
		message[2] = 0x81;
		message[3] = 0x80;
		message[7] = 1;
		memcpy(message + length, record, sizeof(record));
		sendto(server, message, length + sizeof(record), 0, (struct sockaddr *)&address,
		       addrlen);
	}
}
