/* What explain.c shares with explain_predict.c. */
#pragma once

#include "cmd/server/publish/host_view.h"
#include "proxy/auth/authenticate.h"
#include "store/records/registry.h"

#define DESTINATIONS_MAX 8u

struct step {
    struct step *next;
    const char *name;
    struct str result;
    struct str document; /* the deciding document as "KIND NS/NAME", or empty */
    unsigned rule;       /* from 1; 0 stands for the whole document */
    bool refuses;
};

struct explain_query {
    struct str caller, service, port, method, path, token;
    const struct node *headers;
};

struct explanation {
    struct server_state *server;
    const struct catalog *all;
    struct arena *a;
    struct explain_query query;
    struct step *first, **end;
    bool is_refused;
    bool refuses_unknown; /* the caller may not call destinations without an entry */
    bool is_connection;   /* the call is known not to be HTTP */
    bool is_recorded;     /* only the documents count, not which hosts are away at the moment */
    /* the caller */
    const struct registry_host *host;
    struct str service; /* the key of the calling service; empty if the caller is a host */
    struct host_view view;
    const struct snapshot *rules; /* of the view: the rules that apply to the caller */
    /* the called service */
    const struct service *to;
    uint16_t port;
    struct addr address;
    struct stream stream;                      /* holds the request */
    struct str destinations[DESTINATIONS_MAX]; /* the services that its routes lead to */
    size_t destination_count;
};

/* The call as the agent of one endpoint sees it. */
struct judged {
    struct connection_info client;
    struct identity peer;
    struct stream_info info;
    struct stream stream;
    struct authentication tokens;
};

int explain_make_view(const struct explanation *e, const struct registry_host *h,
                      struct str service, struct host_view *out, struct err *err);
struct step *explain_add_step(struct explanation *e, const char *name, struct str result);
void explain_refuse(struct explanation *e, const char *name, struct str result, struct str document,
                    unsigned rule);
/* Find the service by any name that the caller may use. The rules are compiled twice, first to
 * resolve the name. */
int explain_find_service(struct explanation *e, struct str name, struct err *err);
int explain_find_port(struct explanation *e, struct str text, struct err *err);
const struct listener *explain_find_listener(struct explanation *e);
int explain_make_request(struct explanation *e, struct str name, struct err *err);
/* As authorize() decides, with the rule that lets the call pass. */
void explain_policies(struct explanation *e, const struct catalog *c, const struct local_service *s,
                      const struct listener *l, struct judged *j);
void explain_call(struct explanation *e, const struct registry_host *h, const struct endpoint *at,
                  bool is_mutual);
void explain_listener(struct explanation *e, const struct listener *l);
