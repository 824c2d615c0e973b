/* Names the two ends of a call that an agent has reported, by the registry and the catalog.
 *
 * Ownership: an index and the parties that it returns are valid for one turn of the loop.
 */
#pragma once

#include "cmd/modules/traffic/server/history/history.h"
#include "cmd/server/state/state.h"

struct parties {
    const struct server_state *server;
    const struct history *history;
    struct map hosts;     /* address -> struct registry_host */
    struct map instances; /* the same for the addresses of workloads */
    struct map namesakes; /* name of a service -> its list, with one for each namespace */
    struct map virtuals;  /* virtual address -> struct service; filled when it is first needed */
    struct map imported;  /* subjectAltName -> the list of its services; likewise */
    struct arena arena;
};

struct registry_host;
struct registry_workload;
struct service;
struct party parties_of_workload(const struct registry_workload *w);

void parties_init(struct parties *p, const struct server_state *s, const struct history *history);
void parties_done(struct parties *p);
/* `row` is one of proxy/telemetry/calls/call_summary.h, with "host". Returns false if it is
 * about no service, as a connection to an unused port is. */
bool parties_of_row(struct parties *p, const struct node *row, struct edge_name *out);
/* Return the host that has this address now, with the party as which it calls, or NULL. */
const struct registry_host *parties_find_member(const struct parties *p, struct str address,
                                                struct party *out);
/* Has the caller's agent relayed the calls of this row to the address of an instance? */
bool parties_is_by_address(struct parties *p, const struct node *row);
/* Does the destination's Service list the caller, which is on this host, as a monitor? */
bool parties_is_monitor(struct parties *p, const struct edge_name *edge, struct str host);
/* Return the party for which the calls of a service count. A Service that only selects instances of
 * one registered service stands for that one. */
struct party parties_of_service(const struct service *s);
/* Name the host of the caller, if it is a member, and the instance of `service` that was called: by
 * its host, with the port if that has several, or else by its address. */
void parties_hosts_of_row(struct parties *p, const struct node *row, const struct party *service,
                          struct str *host, struct str *instance);
/* Fill the map `expected` of findings_judge(), from the arena. */
void parties_expected(const struct server_state *s, struct arena *a, struct map *out);
/* Append the gauge weft_expected. */
void parties_expected_metric(const struct server_state *s, struct buf *out);
/* Write an object for each service and gateway, with its `instances` and how many are `serving`. */
void parties_write(const struct server_state *s, struct json_writer *w);
