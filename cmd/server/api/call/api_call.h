/* A request to the server's API, its route, and the functions that all handlers share. */
#pragma once

#include "cmd/server/auth/role.h"
#include "cmd/server/state/reply.h"
#include "cmd/server/state/state.h"
#include "mesh/format/json_writer.h"
#include "proxy/rpc/request.h"

/* How requests enter by the TLS port, as in serve_options. A module may replace a function when it
 * opens, to take a request before the dispatcher does. */
struct api_port {
    void (*handle)(struct serve_request *r);
    void (*body_limit)(const struct serve_request *r, size_t *max);
    void (*on_http2)(const struct serve_request *who, struct io *io); /* NULL: nobody serves it */
};

/* The parts that requests are passed to; the owner of serve_options. server_parts.c fills it in. */
struct api {
    struct api_route *routes; /* the core's and those of the modules */
    struct api_port port;
    struct server_state *server;
    struct forwarding *forwarding;
    struct peer_query_route *peer_query_route;
    struct change_log *change_log;
    struct change_queue *changes;
    struct watches *watches;
    struct plain_callers *plain_callers;
    struct member_callers *member_callers;
    struct questions *questions;
    struct ejections *ejections;
    struct renewal_queue *renewals;
    struct rotation *rotation;
    struct daily_backup *daily_backup;
    struct operation *operation_watches; /* the first of them (operation.h) */
    struct unsafe_documents *unsafe_documents;
    struct storage *storage;
    struct offload *backup;               /* NULL unless one is being made */
    struct serve_request *backup_request; /* NULL if its caller is gone */
};

struct api_call;

/* Which of several servers answers a route (forward.h). */
enum api_place {
    API_BY_METHOD,      /* GET: the one that is asked; any other method: the writer */
    API_AT_WRITER,      /* a GET that needs what the writer alone knows */
    API_PREFERS_WRITER, /* the writer knows more, but any server answers without it */
    API_ANY_SERVER,     /* it writes nothing, or calls the writer itself */
};

/* A row of the table of routes. Dispatch, access control, OpenAPI and the reference read it.
 * shapes.yaml describes the responses of each. */
struct api_route {
    const char *method; /* NULL ends the table */
    const char *path;   /* {name} stands for one segment */
    enum access access; /* the least role that may call it */
    void (*run)(struct api_call *c);
    const char *summary;               /* an imperative without a full stop */
    const char *details;               /* sentences in Markdown; NULL: none */
    const char *const *query;          /* names of api_parameter.c, NULL-ended; NULL: none */
    const struct request_member *body; /* NULL: no members */
    const char *body_name;             /* under which OpenAPI lists it too; may be NULL */
    bool takes_documents;              /* the body is documents instead */
    bool has_findings;                 /* its `warnings` are findings, not sentences */
    bool only_reads;                   /* it changes nothing, although it is not a GET */
    bool issues_credentials;           /* so it waits as a token does (dispatch/barrier.c) */
    size_t body_max;                   /* if it takes larger bodies than others do */
    enum api_place place;
    /* Runs before forwarding, because a writer of an earlier release lacks the check. */
    int (*check_first)(struct api_call *c, struct err *err);
    bool defers;         /* it shares its commits with others, as by api_defer */
    unsigned peer_query; /* the topics on which the other servers are asked first (peer_query.h) */
    bool (*needs_peers)(const struct api_call *c); /* for this call; NULL: always */
    bool filters; /* it leaves out other namespaces for a caller who reads only its own */
};

struct api_call {
    struct api *api;
    const struct api_route *route;
    struct server_state *server;
    struct serve_request *r;
    struct arena arena;   /* for the time of the call */
    struct str params[4]; /* segments of the path */
    size_t param_count;
    const struct node *body; /* an object that fits the route's table (dispatch/input_check.h) */
    struct api_caller caller;
    struct peer_query *peer_query; /* NULL: none was needed */
    bool waited;                   /* a list request that was parked is answered now */
    /* The documents whose secrets the response shows: the first names, and how many there are. */
    struct str secrets;
    size_t secret_count;
    struct buf out; /* the body of the response */
    struct json_writer writer;
};

bool api_only_reads(const struct api_route *route);

/* Start a JSON object as the response, and return its writer. */
struct json_writer *api_begin(struct api_call *c);
/* Start a List; the caller writes its items. */
struct json_writer *api_begin_list(struct api_call *c);
/* Close whatever is open, and send the response. */
void api_end(struct api_call *c, unsigned status);
/* In what is written so far, replace the names of derived documents by those of their origins.
 * Hosts know only the former. */
void api_name_origins(struct api_call *c);
/* Fill in the struct that the route's table describes. */
void api_read_body(struct api_call *c, void *out);
/* Returns whether a boolean parameter is given, and true. */
bool api_switch(struct api_call *c, const char *name);

/* The response shows a secret of this document. The second function audits all of them. */
void api_note_secret(struct api_call *c, const struct node *document);
void api_audit_secrets(struct api_call *c);

/* Respond that the caller may not read the namespace that it asks for. */
void api_refuse_reading(struct api_call *c);

/* Defer the commits of the route's function (store/store.h), which must respond before it returns.
 * Returns the new c->r. */
struct serve_request *api_defer(struct api_call *c);
