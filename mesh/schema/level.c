#include "mesh/schema/level.h"

#include "mesh/base/text.h"
#include "mesh/format/json_writer.h"
#include "mesh/format/node.h"

#define LEVEL_KEY "compatibility_level"

static const char *const key_names[] = {LEVEL_KEY, "harden_gateways", "direct_grpc",
                                        "resilient_defaults", "separate_cluster_local"};

static const struct str behaviours = STR_INIT(
    "gateway_merges_slashes gateway_drops_underscores direct_grpc adaptive_balancing "
    "connect_failover retry_budget gateway_http1 route_by_host reset_unanswered "
    "separate_cluster_local firewall_checks failure_marks combined_logins gateway_ipv6 "
    "gateway_logins_by_host gateway_writes_forwarded gateway_calls_as_its_host "
    "gateway_drops_login_headers gateway_passes_underscores gateway_redirects_first "
    "paths_as_received hash_cookie_sessions new_connections_for_writes publish_keeps_settings "
    "site_wide_restrictions gateway_addresses_first tls_to_https_ports private_loopback "
    "guard_former_ports checks_as_visitor publish_undoes_failures sites_forward_prefix "
    "renewed_site_connections partner_principals names_require_certificate "
    "gateway_writes_request_id refusals_get_route_headers rewrites_keep_slashes "
    "claims_have_types envoy_keys_need_https later_virtual_services mirrors_keep_host "
    "no_retries_means_once entries_at_any_address deploy_closes_streams openssl_policy");

/* ---- settings files ---- */

bool level_is_key(struct str key)
{
    for (size_t i = 0; i < COUNT(key_names); i++) {
        if (str_eq(key, str_from(key_names[i])))
            return true;
    }
    return false;
}

/* Levels 0.7 and 0.8 are equal. */
static bool agrees(const struct node *n)
{
    if (str_eq(n->key, STR(LEVEL_KEY)))
        return str_eq(n->text, STR("0.7")) || str_eq(n->text, STR(LEVEL_NAME));
    return str_eq_nocase(n->text, STR("true")) || str_eq_nocase(n->text, STR("on")) ||
           str_eq_nocase(n->text, STR("yes"));
}

bool level_differs(const struct node *keys)
{
    for (const struct node *n = keys->first; n; n = n->next) {
        if (level_is_key(n->key) && !agrees(n))
            return true;
    }
    return false;
}

struct str level_describe(const struct node *keys, struct arena *a)
{
    struct str list = STR("");

    for (const struct node *n = keys->first; n; n = n->next)
        list = arena_printf(a, "%.*s%s%.*s = %.*s", STR_ARG(list), list.n ? ", " : "",
                            STR_ARG(n->key), STR_ARG(n->text));
    return arena_printf(a, "ignoring %.*s: weft always behaves as level " LEVEL_NAME " did%s",
                        STR_ARG(list), level_differs(keys) ? ", so traffic may change" : "");
}

/* ---- what programs of 0.8.0 read ---- */

bool level_row_differs(const struct node *row)
{
    return node_text(row, LEVEL_KEY).n == 0 || level_differs(row);
}

void level_write_row(struct json_writer *w, const struct node *former)
{
    for (size_t i = 0; i < COUNT(key_names); i++) {
        const char *key = key_names[i];

        json_str_if(w, key, former ? node_text(former, key) : str_from(i ? "true" : LEVEL_NAME));
    }
}

void level_write_behaviours(struct json_writer *w)
{
    struct str rest = behaviours, name;

    json_array(w, "behaviours");
    while (str_next(&rest, ' ', &name))
        json_str(w, NULL, name);
    json_end(w);
}

void level_write_site_flags(struct json_writer *w)
{
    json_bool(w, "keepsSettings", true);
    json_bool(w, "undoesFailures", true);
    json_bool(w, "watchesChanges", true);
    json_bool(w, "callsHttpsPorts", true);
}
