/* Tests a TCP port without a connection that its program could see.
 *
 * Linux can delay the last ACK of a handshake by 200 ms. The socket then counts as connected, but
 * the listener has queued nothing, and close() sends a reset in place of the ACK. The SYN takes the
 * path of any other, so it meets the same firewall, NAT and full queue.
 *
 * Errors:    none. Where the kernel ignores the option, the connection is an ordinary one.
 * Threads:   any.
 */
#pragma once

/* Call before connect(). */
void half_open_prepare(int fd);
/* Close the socket. If its ACK has left after all, the program sees an empty
 * connection and no reset. */
void half_open_abort(int fd);
/* Close a connected socket so that an empty connection is queued for the program. */
void half_open_complete(int fd);
