/* Preloaded into Garage: turns off Nagle's algorithm on its TCP connections. Without this, each of
 * its small responses waits 40 ms for an acknowledgement, and the comparison would be unfair. */
#define _GNU_SOURCE
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/syscall.h>
#include <unistd.h>

/* Accepted connections inherit the option from their listener. Other kinds of socket refuse it. */
int socket(int domain, int type, int protocol) {
    const int on = 1;
    const int created = (int)syscall(SYS_socket, domain, type, protocol);
    if (created >= 0 && (domain == AF_INET || domain == AF_INET6)) {
        setsockopt(created, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    }
    return created;
}
