/* Runs the DNS server (dns.h) on a thread of its own, so that no look-up waits while the control
 * thread compiles or reads the kernel's tables.
 *
 * Flow:      the table answers most queries, and on_lookup follows on the control thread. Only the
 *            control thread knows the results of `prepare` and `find_targets`. The first query
 *            waits for such a result, which is then kept. It is computed again by dns_thread_renew,
 *            and in the background when a query finds it older than a second.
 * Ownership: a result is dropped when no query has needed it for DNS_KEEP_MS.
 * Threads:   all functions and callbacks run on the control thread. A function that changes the
 *            server waits for the server's next turn. The server never waits for the control
 *            thread; they share one mutex, which is held only to copy.
 * Limits:    DNS_QUESTIONS_MAX.
 */
#pragma once

#include "cmd/agent/dns/dns.h"

#define DNS_KEEP_MS 60000
/* Limit (Capture): Different services and ports whose instances are looked up by DNS in a second.
 * If exceeded: SERVFAIL. */
#define DNS_QUESTIONS_MAX 4096u

struct dns_thread;

struct dns_thread_options {
    /* `loop` is that of the control thread. The `name` of on_lookup is empty. It gets the same key
     * again only in the next second, or after dns_thread_call. */
    struct dns_options server;
    /* Returns the time after which queries have to wait for a new result of `prepare`. It is called
     * after that, with the same `arg`; may be NULL. */
    int64_t (*prepared_until_ms)(void *arg, struct str key);
};

/* It takes no query before the next turn of the control thread's loop. Until then its table is not
 * complete, and a predecessor may be answering at the same sockets. */
struct dns_thread *dns_thread_open(const struct dns_thread_options *o, struct err *err) MUST_USE;
void dns_thread_close(struct dns_thread *t); /* NULL is fine */

/* Runs `fn` on the server's thread, and returns when it has ended. The server answers no query
 * meanwhile. `fn` may use any data of the control thread. */
void dns_thread_call(struct dns_thread *t, void (*fn)(struct dns_server *d, void *arg), void *arg);
/* Returns false if the server's thread has not answered since the last call. */
bool dns_thread_is_alive(struct dns_thread *t);
/* For the functions of dns.h that other threads may call. */
const struct dns_server *dns_thread_server(const struct dns_thread *t);
/* Computes the kept results again, later in this turn. */
void dns_thread_renew(struct dns_thread *t);
