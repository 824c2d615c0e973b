/* What a proxy is busy with. A host that shuts down waits for requests in progress, but not for
 * connections that are merely open, such as those of a database pool.
 *
 * A TCP connection does not show its requests. It counts as busy while data moves, and while the
 * client has sent last and may be waiting for a response.
 */
#pragma once

/* Limit (Proxy): Wait of a shutdown for the response on a TCP connection, from the client's last
 * byte. If exceeded: The connection counts as idle, and does not delay the shutdown. */
#define ACTIVITY_RESPONSE_MS 10000
#define ACTIVITY_PAUSE_MS    300 /* between two parts of a transfer */

/* Bits of a set. The handover protocol carries these numbers. */
enum activity {
    ACTIVITY_SERVING = 1, /* a request to a service or a gateway of this host */
    ACTIVITY_CALLING = 2, /* a request of a program of this host */
    ACTIVITY_ANY = ACTIVITY_SERVING | ACTIVITY_CALLING,
};
