/* Enrolment: join tokens, and the certificates of hosts and their services.
 *
 * Flow:      each function with a request answers it.
 * Threads:   the server's loop.
 */
#pragma once

#include "cmd/server/state/state.h"
#include "proxy/rpc/request.h"

struct enrol_host;
struct ledger_audit;
struct serve_request;

void enrol_join(struct server_state *s, struct serve_request *r);
/* An operator joins for a host. */
void enrol_add_host(struct server_state *s, struct serve_request *r, const struct enrol_host *host);
/* Requests of members for further certificates. Those of one call share a commit. */
struct enrol_renewal {
    struct serve_request *request;
    struct str host_id;
};
#define ENROL_RENEWALS_MAX 32u
void enrol_certificates(struct server_state *s, const struct enrol_renewal *renewals, size_t count);
/* May the host get credentials? `h` is NULL if the registry lacks it. */
struct registry_host;
int enrol_check_member(const struct server_state *s, const struct registry_host *h,
                       struct err *err) MUST_USE;
/* Count signatures for a host. Returns true, after responding with 429, if they are too many. */
bool enrol_signs_too_often(struct server_state *s, struct serve_request *r, struct str host_id,
                           unsigned count);
void enrol_recover(struct server_state *s, struct serve_request *r);
/* POST /v1/servers/join */
struct storage;
void enrol_server(struct server_state *s, const struct storage *st, struct serve_request *r);
extern const struct request_member enrol_server_body[];
int enrol_check_shared(const struct server_state *s, struct err *err) MUST_USE; /* is the store? */
/* A certificate for a key that a server holds on behalf of a host, if the host may have it. `want`
 * has the members of an agent's request: kind, namespace, service and account. */
struct key_pub;
int enrol_issue(struct server_state *s, struct str host_id, const struct node *want,
                const struct key_pub *key, struct buf *chain, struct err *err) MUST_USE;
/* The addresses of the servers, for a token. `out` has room for TOKEN_ENDPOINTS_MAX. */
size_t enrol_endpoints(const struct server_state *s, struct str *out);
/* Mint a token, store its hash, print the join string into `out`. */
struct enrol_token {
    int64_t uses, ttl_ms;
    struct str services;     /* comma list of [NS/]NAME; empty: unrestricted */
    struct str labels;       /* comma list of KEY=VALUE, for each of the services */
    struct str from;         /* comma list of CIDRs; empty: anywhere */
    int64_t remove_after_ms; /* hosts that are away so long are removed; 0: remove_after of
                                server.ini */
    bool is_for_server;      /* it admits one further server, and no host */
    bool needs_approval;     /* hosts wait for an operator */
};
/* Limit (Hosts): Services of a join token or a grant, and likewise the source ranges of a token.
 * If exceeded: 413. */
#define ENROL_GRANTS_MAX 64u
struct registry_grant;
/* Parse "[NS/]NAME,...", at most ENROL_GRANTS_MAX. After a namespace, the name "*" stands for all
 * of its services. With `may_be_any`, "*" alone stands for every name that no host has claimed. */
int enrol_read_grants(struct str list, bool may_be_any, struct registry_grant *out, size_t *count,
                      struct err *err);
int enrol_token_create(struct server_state *s, const struct enrol_token *want,
                       const struct ledger_audit *audit, struct buf *join, struct buf *id,
                       struct err *err);
/* For weft status: remember a refused join if its token was for many hosts, and has ended. */
struct ledger_join;
void enrol_note_refusal(struct server_state *s, const struct ledger_join *j);
/* ERR_DENIED: the join's token may have been revoked in a time that the server has lost. */
int enrol_check_lost_revocation(const struct server_state *s, const struct ledger_join *j,
                                struct arena *a, struct err *err) MUST_USE;

struct node;
/* Answer a request to /v1/agent/recover that has "offers": [{"namespace", "name", "account"}]. The
 * answer has an object for each, with "refused" or "warning" if there is a reason. */
void enrol_judge_offers(struct server_state *s, struct serve_request *r,
                        const struct registry_host *h, const struct node *offers);
