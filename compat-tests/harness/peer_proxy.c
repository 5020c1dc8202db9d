/* Preloaded into a node, it sends the connections to other nodes through links.py, which listens 100 ports higher than they do. */
#define _GNU_SOURCE
#include <netinet/in.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { PEER_PORT = 9093, PROXY_PORT = 9193 };

int connect(int socket, const struct sockaddr *address, socklen_t length) {
    struct sockaddr_in proxy;
    if (length >= sizeof proxy && address->sa_family == AF_INET) {
        memcpy(&proxy, address, sizeof proxy);
        if (proxy.sin_port == htons(PEER_PORT)) {
            proxy.sin_port = htons(PROXY_PORT);
            return (int)syscall(SYS_connect, socket, &proxy, sizeof proxy);
        }
    }
    return (int)syscall(SYS_connect, socket, address, length);
}
