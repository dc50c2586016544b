// Answers each DNS query to 127.0.0.1 with the address 127.0.0.2.
//
// It returns when it listens, and goes on in the background. A query must end with its question.
#include <arpa/inet.h>
#include <err.h>
#include <string.h>
#include <unistd.h>

#define QUERY_BYTES_MAX 512
#define HEADER_BYTES 12

// A record of the type A for the name in the question.
static const unsigned char record[] = { 0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 60, 0, 4, 127, 0, 0, 2 };

int main(void)
{
	struct sockaddr_in address = { AF_INET, htons(53), { htonl(INADDR_LOOPBACK) }, { 0 } };
	int server = socket(AF_INET, SOCK_DGRAM, 0);

	if (bind(server, (struct sockaddr *)&address, sizeof(address)) || daemon(0, 0))
		err(1, "failed to start");

	for (;;) {
		unsigned char message[QUERY_BYTES_MAX + sizeof(record)];
		socklen_t address_bytes = sizeof(address);
		ssize_t length = recvfrom(server, message, QUERY_BYTES_MAX, 0,
					  (struct sockaddr *)&address, &address_bytes);

		if (length < HEADER_BYTES)
			continue;

		// The query becomes an answer without an error, and with one record.
		message[2] = 0x81;
		message[3] = 0x80;
		message[7] = 1;
		memcpy(message + length, record, sizeof(record));
		sendto(server, message, length + sizeof(record), 0, (struct sockaddr *)&address,
		       address_bytes);
	}
}
