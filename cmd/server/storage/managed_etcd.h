/* Keeps an etcd that weft runs in order, with one member beside each server.
 *
 * Flow:      each server looks after its own member: it adds it as a learner, starts it, has it
 *            promoted, renews its certificate, and replaces it if its data is lost or it keeps
 *            crashing. The writer removes members whose servers are gone. One server frees space
 *            (etcd_upkeep.h). member_steps.h decides, each time on a new list of members and
 *            with one call.
 * Ownership: the server's state outlives it. Without weft-etcd.service, the member is a child
 *            process that ends with it.
 * Threads:   the server's loop.
 */
#pragma once

#include "cmd/server/storage/own_member.h"

struct managed_etcd;
struct member_checks;
struct problems;
struct server_state;

struct managed_etcd *managed_etcd_new(struct server_state *s);
void managed_etcd_free(struct managed_etcd *m); /* NULL is fine */
struct own_member *managed_etcd_member(struct managed_etcd *m);

/* Begin a cluster of one member with a new authority. The store must not be shared. */
int managed_etcd_create(struct managed_etcd *m, struct err *err) MUST_USE;
/* Write the certificates from the store's authority. */
int managed_etcd_certify(struct managed_etcd *m, struct err *err) MUST_USE;
/* Call it about once a second while the member is wanted. */
void managed_etcd_keep_running(struct managed_etcd *m);
/* Call it after each round of checks, while this server is current. */
void managed_etcd_decide(struct managed_etcd *m, const struct etcd_settings *s,
                         struct member_checks *checks);
/* Restart the member if it does not trust the present authorities. It fails with ERR_IO until the
 * member runs with them and all members answer. */
int managed_etcd_reload(struct managed_etcd *m, struct member_checks *checks,
                        struct err *err) MUST_USE;

/* Refuse the removal of a server if the other members would have no majority. */
int managed_etcd_check_removal(const struct member_checks *checks, struct str server_id,
                               struct err *err) MUST_USE;
/* For a server that was removed: take its member out of the cluster, and delete it. It blocks. */
void managed_etcd_leave(struct managed_etcd *m, const struct etcd_settings *s);

/* The member was made for an address of this machine, which the machine no longer has. */
bool managed_etcd_has_lost_address(const struct managed_etcd *m);
void managed_etcd_problems(const struct managed_etcd *m, struct problems *p);
