/* One team's changes concern its own documents, and those of others do not hold them up. */
#include "cmd/server/change/owner.h"

#include "test/unit/fixtures/team_world.h"

#define POLICY(ns, name) SECURITY("AuthorizationPolicy", IN(ns, name) ", labels: {a: b}", "{}")
#define SUBSET(host)                                                                               \
    NETWORKING("DestinationRule", IN("bank", "ledger"),                                            \
               "{host: " host ", subsets: [{name: v1, labels: {version: v1}}]}")
#define TO_SUBSET(ns)                                                                              \
    NETWORKING("VirtualService", IN(ns, "ledger"),                                                 \
               "{hosts: [ledger.bank.svc.cluster.local], exportTo: [.], http: [{route: "           \
               "[{destination: {host: ledger.bank.svc.cluster.local, subset: v1}}]}]}")

static bool has_policy(struct server_world *m, const char *ns, const char *name)
{
    return revision_get(m->state.revisions, STR("AuthorizationPolicy"), str_from(ns),
                        str_from(name));
}

TEST(a_prune_and_a_deletion_by_labels_leave_other_namespaces_alone)
{
    struct server_world m;
    struct sender shop;

    server_open(&m);
    shop = server_operator(&m, "shop", "edit", "shop");
    team_call(&m, SENDER_ROOT, "POST", "/v1/apply?owner=git",
              POLICY("bank", "theirs") POLICY("shop", "old"), 200);
    team_call(&m, shop, "POST", "/v1/apply?owner=git&prune", POLICY("shop", "new"), 200);
    CHECK(has_policy(&m, "bank", "theirs") && !has_policy(&m, "shop", "old"));
    team_call(&m, shop, "DELETE", "/v1/ap?labelSelector=a&namespace=bank", NULL, 403);
    team_call(&m, shop, "DELETE", "/v1/ap?labelSelector=a", NULL, 200);
    CHECK(has_policy(&m, "bank", "theirs") && !has_policy(&m, "shop", "new"));
    server_close(&m);
}

TEST(a_rollback_restores_only_the_namespaces_of_the_credential_or_of_the_request)
{
    struct server_world m;
    struct sender shop;

    server_open(&m);
    shop = server_operator(&m, "shop", "edit", "shop");
    server_apply(&m, POLICY("bank", "a") POLICY("shop", "a") POLICY("hr", "a"));
    team_call(&m, shop, "POST", "/v1/revisions/0/rollback?namespace=bank", NULL, 403);
    team_call(&m, shop, "POST", "/v1/revisions/0/rollback", NULL, 200);
    CHECK(has_policy(&m, "bank", "a") && !has_policy(&m, "shop", "a"));
    team_call(&m, SENDER_ROOT, "POST", "/v1/revisions/0/rollback?namespace=", NULL, 400);
    team_call(&m, SENDER_ROOT, "POST", "/v1/revisions/0/rollback?namespace=bank", NULL, 200);
    CHECK(!has_policy(&m, "bank", "a") && has_policy(&m, "hr", "a"));
    server_close(&m);
}

TEST(a_rollback_of_one_namespace_does_not_end_the_wait_for_a_confirmation)
{
    struct server_world m;

    server_open(&m);
    server_apply(&m, POLICY("shop", "a"));
    team_call(&m, SENDER_ROOT, "POST", "/v1/apply?confirm=1m", POLICY("bank", "a"), 200);
    team_call(&m, server_operator(&m, "shop", "edit", "shop"), "POST", "/v1/revisions/0/rollback",
              NULL, 409);
    CHECK(revision_undo_ms(m.state.revisions) > 0);
    server_close(&m);
}

TEST(a_reference_from_another_namespace_only_warns)
{
    struct server_world m;
    struct sender bank;

    server_open(&m);
    bank = server_operator(&m, "bank", "edit", "bank");
    server_apply(&m, SUBSET("ledger") TO_SUBSET("shop") TO_SUBSET("bank"));
    CHECK(text_has(team_apply(&m, bank, SUBSET("other"), 422).text, "VirtualService bank/ledger"));
    team_call(&m, bank, "DELETE", "/v1/namespaces/bank/vs/ledger", NULL, 200);
    team_call(&m, SENDER_ROOT, "DELETE", "/v1/namespaces/bank/dr/ledger", NULL, 422);
    CHECK(text_has(team_call(&m, bank, "DELETE", "/v1/namespaces/bank/dr/ledger", NULL, 200).text,
                   "is in use by VirtualService shop/ledger"));
    /* What is broken now holds up nobody. */
    team_apply(&m, SENDER_ROOT, SUBSET("other"), 200);
    server_close(&m);
}

TEST(an_editor_leaves_a_locked_document_as_it_is)
{
    static const char locked[] =
        POLICY("shop", "deny, annotations: {weft/locked: 'true', weft/owner: git}");
    struct server_world m;
    struct sender shop;

    server_open(&m);
    shop = server_operator(&m, "shop", "edit", "shop");
    team_apply(&m, shop, locked, 403);
    server_apply(&m, locked);
    team_apply(&m, shop, locked, 200);
    team_apply(&m, shop, POLICY("shop", "deny"), 403);
    team_call(&m, shop, "DELETE", "/v1/namespaces/shop/ap/deny", NULL, 403);
    team_call(&m, shop, "POST", "/v1/apply?owner=git&prune", POLICY("shop", "new"), 200);
    team_call(&m, shop, "DELETE", "/v1/ap?labelSelector=a&namespace=shop", NULL, 200);
    team_call(&m, shop, "POST", "/v1/revisions/0/rollback", NULL, 200);
    CHECK(has_policy(&m, "shop", "deny") && !has_policy(&m, "shop", "new"));
    server_close(&m);
}
