/* Preloaded into a node, it opens the connections to other nodes from the address OWN_SOURCE. On loopback, all of them would come from 127.0.0.1. */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <netinet/in.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { PEER_PORT = 9093 };

static struct sockaddr_in source = {.sin_family = AF_INET};

__attribute__((constructor)) static void read_source(void) {
    const char *text = getenv("OWN_SOURCE");
    if (!text || inet_pton(AF_INET, text, &source.sin_addr) != 1) abort();
}

int connect(int socket, const struct sockaddr *address, socklen_t length) {
    struct sockaddr_in peer;
    if (length >= sizeof peer && address->sa_family == AF_INET) {
        memcpy(&peer, address, sizeof peer);
        if (peer.sin_port == htons(PEER_PORT) && bind(socket, (const struct sockaddr *)&source, sizeof source)) return -1;
    }
    return (int)syscall(SYS_connect, socket, address, length);
}
