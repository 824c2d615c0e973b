/* Queries about recent requests, sent to the server or to this host's agent, and the display of a
 * request. Used by tap, top, explain and failures; docs/reference/http-api.md describes queries and
 * responses.
 *
 * Errors:    printed to standard error and turned into an exit code.
 */
#pragma once

#include "cmd/cli/call.h"

#define REQUESTS_FLAGS                                                                             \
    {"service", 0, FLAG_TEXT, "SERVICE",                                                           \
     "Only requests to this service: NAME, NAME.NAMESPACE or a host name."},                       \
        {"source", 0, FLAG_TEXT, "CALLER",                                                         \
         "Only requests of this caller: a workload or an IP address."},                            \
        {"method", 'X', FLAG_TEXT, "METHOD", "Only requests with this method."},                   \
        {"path", 0, FLAG_TEXT, "PREFIX", "Only requests whose path begins so."},                   \
        {"status", 0, FLAG_TEXT, "CODE",                                                           \
         "Only requests with this status: 503, or 5xx for all of a class."},                       \
        {"failed", 0, FLAG_SWITCH, NULL, "Only requests that failed."},                            \
        {"host", 0, FLAG_REPEATED, "HOST",                                                         \
         "Only what the agent of this host saw; may be repeated (default: all hosts)."},           \
        CALL_AGENT_FLAG, CALL_SOCKET_FLAG

struct requests {
    const struct args *args;
    bool at_agent; /* otherwise the query goes to the server, which forwards it to all agents */
    const char *socket;
    bool has_reported_silent; /* hosts that do not respond are named only once */
    bool is_quiet;            /* print no errors: the user did not ask for this query */
};

/* Conditions in addition to those of the flags. Zero values are left out. */
struct requests_query {
    struct str id, host, service;
    uint64_t limit;
    bool failed, waiting, summary, paths, avoided;
    const struct call *after; /* continue after this response */
};

/* Returns false, after printing an error, if the flags conflict. */
bool requests_init(struct requests *r, const struct args *a);
/* Send the query and leave the response in `c`. Returns -1 on success, otherwise an exit code. */
int requests_send(struct requests *r, struct call *c, struct requests_query q);

/* The short name of the request's service, such as web.default. */
struct str requests_service(const struct node *one);
/* Name a caller or a service of the API as "web.default", or by its host name or address. */
struct str requests_party(struct arena *a, const struct node *party);
/* Print one line: caller, service and result. */
void requests_print(const struct node *one);
/* Print "200 in 12 ms", or why the request failed. */
void requests_print_result(const struct node *one);
/* Say why a call got no response. Returns the exit code. */
int requests_unreachable(const struct requests *r, const struct err *err);
