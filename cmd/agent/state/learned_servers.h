/* The addresses that a server has named in the message `servers`, kept in servers.json. They come
 * before those of the join, which stay in agent.json.
 *
 * Errors:  a file that is damaged, or belongs to an earlier membership, counts as absent.
 * Threads: the control thread.
 */
#pragma once

#include "cmd/agent/config/settings.h"
#include "mesh/base/addr.h"
#include "pki/token.h"

#define LEARNED_STORE_MAX 48u

struct state_dir;

struct learned_servers {
    char addresses[AGENT_SERVERS_MAX][TOKEN_ENDPOINT_MAX]; /* HOST:PORT, the preferred one first */
    size_t count;
    bool are_several; /* they belong to more than one server */
    /* The ports of etcd and those between the servers, on which every change depends. */
    struct addr store[LEARNED_STORE_MAX];
    size_t store_count;
};

/* Read the members "addresses", "several" and "store". What is no address is left out. */
void learned_servers_read(const struct node *object, struct learned_servers *out);
void learned_servers_load(struct state_dir *files, const char *host_id,
                          struct learned_servers *out);
/* The file is written only if it changes. */
void learned_servers_save(struct state_dir *files, const char *host_id,
                          const struct learned_servers *l);
