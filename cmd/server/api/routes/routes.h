/* The functions of the routes that are not about documents. Each is in the file that is named above
 * its declaration. */
#pragma once

#include "cmd/server/api/call/api_call.h"

/* api_callers.c */
void api_allow_caller(struct api_call *c);
void api_disallow_caller(struct api_call *c);
extern const struct request_member api_allow_body[];
extern const char *const api_caller_query[];

/* api_tokens.c */
void api_create_token(struct api_call *c);
void api_list_tokens(struct api_call *c);
void api_revoke_token(struct api_call *c);
extern const struct request_member api_token_body[];

/* api_operators.c */
void api_create_operator(struct api_call *c);
void api_list_operators(struct api_call *c);
void api_revoke_operator(struct api_call *c);
void api_whoami(struct api_call *c);
extern const struct request_member api_operator_body[];
extern const char *const api_revoke_operator_query[];

/* api_storage.c */
void api_move_storage(struct api_call *c);
void api_rotate_storage_key(struct api_call *c);
void api_upgrade_storage(struct api_call *c);
extern const struct request_member api_move_body[];

/* api_backup.c */
void api_backup(struct api_call *c);
void api_cancel_backup(struct api *api);

/* api_host.c */
struct registry_host;
/* Write the members of a host's object. */
void api_write_host(struct api_call *c, struct json_writer *w, const struct registry_host *h);
/* The members that do not depend on a session. */
void api_write_stored_host(const struct server_state *s, struct json_writer *w,
                           const struct registry_host *h);
/* Find the host of the path, copy its ID, which outlives the row, and prepare the audit row. False
 * after it has responded. */
bool api_begin_host_change(struct api_call *c, const char *action, struct str *id,
                           struct ledger_audit *audit);
void api_get_host(struct api_call *c);
void api_remove_host(struct api_call *c);
void api_leave(struct api_call *c);
extern const char *const api_leave_query[];
void api_eject_host(struct api_call *c);
void api_approve_host(struct api_call *c);
void api_refuse_host(struct api_call *c);
void api_rename_host(struct api_call *c);
void api_grant_host(struct api_call *c);
void api_revoke_host(struct api_call *c);
extern const struct request_member api_approve_body[], api_leave_body[], api_rename_body[],
    api_grant_body[];

/* api_host_page.c */
void api_get_host_page(struct api_call *c);

/* api_host_audit.c */
struct activity_event;
struct host_record {
    struct str id, service, user, result, detail, action;
    int64_t ended_ms;
};
/* Complete the audit row of what a host reports, add it, and respond. Each `kind` has its own
 * limit. `verb` introduces the time of a row that has waited on its host. */
void api_add_host_record(struct api_call *c, const struct registry_host *h,
                         const struct host_record *q, const char *kind, const char *verb,
                         struct activity_event *event);
void api_drain_record(struct api_call *c);
extern const struct request_member api_drain_record_body[];
/* Return the host that calls, or NULL after refusing the request. */
const struct registry_host *api_calling_member(struct api_call *c);
struct str api_join_message(struct str first, struct str second, struct arena *a); /* by a colon */

/* api_drain.c */
struct peer_route;
void api_drain_host(struct api_call *c);
void api_undrain_host(struct api_call *c);
void api_drain_preview(struct api_call *c);
void api_add_drain_route(struct api *api, struct peer_route *route); /* the caller keeps `route` */
extern const struct request_member api_drain_body[], api_undrain_body[], api_drain_preview_body[];
extern const char *const api_drain_query[];

/* api_service.c */
struct problems;
void api_get_service(struct api_call *c);
/* Add a note if some services have policies, and every member may call another. */
void api_note_open_services(const struct server_state *s, struct problems *p);
/* Add a note if an instance is in no subset, and a route leads only to subsets. */
void api_note_unrouted(const struct server_state *s, struct problems *p);
/* Write the member lastInstances: the services that only this host serves, with their callers. */
void api_write_last_instances(struct api_call *c, struct str host_id, struct json_writer *w);
/* Return these services as a list of NAMESPACE/NAME, before a change of the host. */
const struct node *api_find_last_instances(struct api_call *c, struct str host_id);
/* Write the member unserved: those of that list which the host no longer offers. */
void api_write_unserved(struct api_call *c, struct str host_id, const struct node *last);
/* Write the member refusingServices: those that the host calls, and that refuse its address without
 * an identity. `calls` lists the destinations that its agent has seen, by commas. */
void api_write_refusing_services(struct api_call *c, const struct registry_host *h,
                                 struct str calls);

/* api_lists.c */
struct host_totals {
    size_t hosts, away;
};
typedef struct json_writer *host_list_begin_fn(struct api_call *c);
typedef void host_list_end_fn(const struct api_call *c, const struct host_totals *totals,
                              struct json_writer *w);
/* Respond with all hosts. `begin` starts the response and opens the array; `end`, unless it is
 * NULL, writes the members that follow the array. */
void api_answer_hosts(struct api_call *c, host_list_begin_fn *begin, host_list_end_fn *end);
void api_list_hosts(struct api_call *c);
void api_list_services(struct api_call *c);
void api_list_endpoints(struct api_call *c);
struct service;
void api_write_endpoints(struct json_writer *w,
                         const struct service *s); /* the members of an item */
void api_list_certificates(struct api_call *c);
extern const char *const api_page_query[]; /* see api_page.h */
extern const char *const api_services_query[];

/* api_authority.c */
void api_get_authority(struct api_call *c);
void api_rotate_authority(struct api_call *c);
void api_advance_authority(struct api_call *c);
void api_retreat_authority(struct api_call *c);
void api_request_authority(struct api_call *c);
void api_share_root_key(struct api_call *c);
void api_export_root_key(struct api_call *c);
void api_unshare_root_key(struct api_call *c);
extern const struct request_member api_rotate_body[], api_advance_body[], api_online_body[],
    api_offline_body[];

/* revocations.c */
void api_get_revocations(struct api_call *c);

/* api_agree.c */
void api_agree(struct api_call *c);
extern const char *const api_agree_query[];

/* api_audit.c */
void api_list_audit(struct api_call *c);
void api_verify_audit(struct api_call *c);
void api_collect_audit(struct api_call *c);
extern const char *const api_audit_query[];

/* api_servers.c */
void api_list_servers(struct api_call *c);
void api_remove_server(struct api_call *c);
int api_check_removal(struct api_call *c, struct err *err);
extern const char *const api_remove_server_query[];

/* api_status.c */
void api_status(struct api_call *c);

/* api_explain.c */
void api_explain(struct api_call *c);
extern const struct request_member api_explain_body[];
