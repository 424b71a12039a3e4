/*
 * Outgoing TCP and UDP for core modules, on microcontrollers and on Linux. The node, or a board's gateway, resolves the
 * name, applies the pod's NetworkPolicies, and adds the TLS that the annotation husk.dev/tls declares.
 *
 * An instance has at most 8 sockets, which are closed when it ends. Each call blocks, and no signal interrupts it.
 */
#ifndef HUSK_NET_H
#define HUSK_NET_H

#include <stddef.h>
#include <stdint.h>

#define HUSK_NET(name) __attribute__((import_module("husk:net"), import_name(name)))

/* On a board: the most bytes of a host name, of a datagram, and of one call on a stream. */
#define HUSK_NET_MAX_DATA 192

enum husk_protocol {
    HUSK_TCP = 0,
    HUSK_UDP = 1,
};

/* Every function returns one of these if it fails. */
enum husk_net_error {
    /* The socket is not open. A gateway that restarts or loses the board closes all sockets. */
    HUSK_NET_BAD_SOCKET = -1,
    HUSK_NET_INVALID = -2,
    HUSK_NET_UNKNOWN_HOST = -3,
    /* There is no route or no gateway, the connection has broken, or its TLS handshake has failed. */
    HUSK_NET_UNREACHABLE = -4,
    /* A policy forbids it, or on a board the caller is a probe or a hook. */
    HUSK_NET_DENIED = -5,
    HUSK_NET_REFUSED = -6,
    HUSK_NET_TIMEOUT = -7,
    HUSK_NET_TOO_LONG = -8,
    HUSK_NET_TOO_MANY = -9,
};

/* Connects to a name or an address, within 30 s. Returns the socket. */
HUSK_NET("open") int32_t husk_net_open(enum husk_protocol protocol, const char *host, size_t length, uint32_t port);
/* Sends a datagram, or the start of these bytes on a stream. Returns the number that were sent. */
HUSK_NET("send") int32_t husk_net_send(int32_t socket, const void *bytes, size_t length);
/*
 * Receives a datagram, whose excess is dropped, or the next bytes of a stream. Returns their number, which is 0 at the end
 * of a stream. A negative timeout is endless.
 */
HUSK_NET("receive") int32_t husk_net_receive(int32_t socket, void *room, size_t length, int64_t timeout_ms);
HUSK_NET("close") int32_t husk_net_close(int32_t socket);

#endif
