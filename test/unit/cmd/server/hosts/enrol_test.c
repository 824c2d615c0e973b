/* Who gets into the mesh, and which certificates a member gets. */
#include "cmd/server/hosts/enrol.h"

#include "pki/cert.h"
#include "test/unit/fixtures/server_world.h"

/* The identity in a certificate, which must be for the key of the request. */
static struct str identity_of(struct server_world *m, const struct node *item, struct str csr)
{
    struct cert_chain *chain = cert_parse(node_text(item, "certificate"), &m->w.err);
    struct key_pub certified, requested;
    struct cert_info info;

    WORLD_OK(&m->w, !chain || cert_describe(chain, 0, &info, &m->w.err));
    WORLD_OK(&m->w, cert_public(chain, &certified, &m->w.err));
    WORLD_OK(&m->w, cert_csr_key(csr, &requested, &m->w.err));
    assert_memory_equal(&certified, &requested, sizeof(requested));
    cert_free(chain);
    return arena_str(&m->w.arena, str_from(info.uri));
}

static struct response recover(struct server_world *m, struct str host, struct str csr)
{
    struct buf body;
    struct json_writer w = server_body(&body);

    json_str(&w, "host", host);
    json_str(&w, "csr", csr);
    return server_post(m, SENDER_STRANGER, "/v1/agent/recover", &w);
}

static struct response request_services(struct server_world *m, struct str host, struct str csr)
{
    static const char *const names[] = {"db", "web"};
    struct buf body;
    struct json_writer w = server_body(&body);

    json_array(&w, "requests");
    for (size_t i = 0; i < COUNT(names); i++) {
        json_object(&w, NULL);
        json_cstr(&w, "kind", "service");
        json_cstr(&w, "namespace", "default");
        json_cstr(&w, "service", names[i]);
        json_cstr(&w, "account", names[i]);
        json_str(&w, "csr", csr);
        json_end(&w);
    }
    json_end(&w);
    return server_post(m, sender_host(m, host), "/v1/agent/certificates", &w);
}

TEST(a_token_of_one_use_admits_one_key_which_may_repeat_its_request)
{
    struct response first, again;
    struct server_world m;
    struct token token;
    struct str csr;

    server_open(&m);
    token = server_token(&m, (struct enrol_token){0});
    csr = server_csr(&m);
    first = server_join(&m, &token, "one", csr, 0);
    CHECK_INT(first.status, 200);
    CHECK(str_ends(identity_of(&m, first.body, csr), node_text(first.body, "hostId")));
    CHECK_STR(node_text(first.body, "address"), "192.0.2.1");
    again = server_join(&m, &token, "one", csr, 0);
    CHECK_INT(again.status, 200);
    CHECK(str_eq(node_text(again.body, "hostId"), node_text(first.body, "hostId")));
    CHECK_INT(server_join(&m, &token, "two", server_csr(&m), 0).status, 403);
    CHECK_INT(registry_host_count(m.state.registry), 1);
    server_close(&m);
}

TEST(a_refused_join_does_not_spend_the_token)
{
    struct token token, wrong, elsewhere;
    struct server_world m;
    struct str csr;

    server_open(&m);
    wrong = token = server_token(&m, (struct enrol_token){0});
    wrong.secret[0] ^= 1;
    elsewhere = server_token(&m, (struct enrol_token){.from = STR("198.51.100.0/24")});
    csr = server_csr(&m);
    CHECK_INT(server_join(&m, &wrong, "one", csr, 0).status, 403);
    CHECK_INT(server_join(&m, &elsewhere, "one", csr, 0).status, 403);
    CHECK_INT(server_join(&m, &token, "one", STR("no request"), 0).status, 422);
    CHECK_INT(server_join(&m, &token, "one", csr, 3600000).status, 422);
    CHECK_INT(registry_host_count(m.state.registry), 0);
    CHECK_INT(server_join(&m, &token, "one", csr, 0).status, 200);
    server_close(&m);
}

/* A token with a known secret, as only a mesh on etcd makes it for a server. */
static struct token stored_token(struct server_world *m, const char *id, bool is_for_server,
                                 struct ledger_join *join)
{
    struct token token = {.secret = {1}};
    struct ledger_token row = {.id = str_from(id),
                               .secret = role_secret_hash(&token, &m->w.arena),
                               .uses_max = 1,
                               .created_ms = m->alice.now_ms,
                               .expires_ms = m->alice.now_ms + 3600000,
                               .is_for_server = is_for_server};

    str_fit(token.id, sizeof(token.id), row.id);
    WORLD_OK(&m->w, ledger_token_add(m->w.store, &row, &m->alice, &m->w.err));
    *join =
        (struct ledger_join){.token = row.id, .secret_hash = row.secret, .now_ms = row.created_ms};
    return token;
}

TEST(a_token_admits_either_hosts_or_a_server)
{
    struct ledger_join join;
    struct server_world m;
    struct token token;

    server_open(&m);
    token = stored_token(&m, "00000001", true, &join);
    CHECK_INT(server_join(&m, &token, "one", server_csr(&m), 0).status, 403);
    CHECK_INT(ledger_check_server_token(m.w.store, &join, &m.w.err), 0);
    token = stored_token(&m, "00000002", false, &join);
    CHECK_INT(ledger_check_server_token(m.w.store, &join, &m.w.err), -1);
    CHECK_INT(server_join(&m, &token, "one", server_csr(&m), 0).status, 200);
    server_close(&m);
}

TEST(an_address_with_too_many_refusals_waits_a_minute)
{
    struct server_world m;
    struct token token;

    server_open(&m);
    token = server_token(&m, (struct enrol_token){0});
    CHECK(throttle_take(m.state.throttle, STR("192.0.2.1"), 59, 60, loop_now_ms(m.state.loop)));
    CHECK_INT(server_join(&m, &token, "one", STR("no request"), 0).status, 422);
    CHECK_INT(server_join(&m, &token, "one", server_csr(&m), 0).status, 429);
    server_pass(&m, 61000);
    CHECK_INT(server_join(&m, &token, "one", server_csr(&m), 0).status, 200);
    server_close(&m);
}

TEST(a_pending_host_gets_a_certificate_after_approval_and_by_its_own_key)
{
    struct server_world m;
    struct str csr, host;
    struct response r;
    struct token token;

    server_open(&m);
    token = server_token(&m, (struct enrol_token){.needs_approval = true});
    csr = server_csr(&m);
    r = server_join(&m, &token, "one", csr, 0);
    host = node_text(r.body, "hostId");
    CHECK_INT(r.status, 202);
    CHECK_INT(recover(&m, host, csr).status, 202);
    CHECK_INT(request_services(&m, host, csr).status, 403);
    CHECK_INT(
        registry_may(m.state.registry, host, STR("default"), STR("web"), STR("web"), &m.w.err), -1);
    CHECK_INT(m.state.stats.certificates, 0);
    WORLD_OK(&m.w,
             registry_host_approve(m.state.registry, host, true, NULL, 0, &m.alice, &m.w.err));
    CHECK_INT(recover(&m, host, server_csr(&m)).status, 403);
    CHECK_INT(recover(&m, server_add_host(&m, "two", ""), csr).status, 403);
    m.state.lost_revocation_ms = 1; /* it may be the removal of this host */
    CHECK_INT(recover(&m, host, csr).status, 503);
    m.state.lost_revocation_ms = 0;
    CHECK(str_ends(identity_of(&m, recover(&m, host, csr).body, csr), host));
    WORLD_OK(&m.w, ledger_eject(m.state.store, host, STR("stolen"), &m.alice, &m.w.err));
    CHECK_INT(recover(&m, host, csr).status, 403);
    server_close(&m);
}

TEST(a_host_gets_the_identities_of_its_grants_and_the_ledger_has_them)
{
    struct ledger_certificate *rows;
    const struct node *list;
    struct server_world m;
    struct str csr, host;
    size_t count;

    server_open(&m);
    host = server_add_host(&m, "one", "web");
    csr = server_csr(&m);
    list = node_get(request_services(&m, host, csr).body, STR("certificates"));
    CHECK(list && list->count == 2);
    CHECK(node_text(list->first, "problem").n && !node_text(list->first, "certificate").n);
    CHECK_STR(identity_of(&m, list->first->next, csr), "spiffe://cluster.local/ns/default/sa/web");
    WORLD_OK(&m.w, ledger_certificate_list(m.state.store, host, STR_NONE, 0, &m.w.arena, &rows,
                                           &count, &m.w.err));
    CHECK_INT(count, 2); /* with that of the host */
    server_close(&m);
}

TEST(renewals_that_wait_together_share_a_commit_and_an_ejection_meanwhile_counts)
{
    static const char *const names[] = {"one", "two", "three"};
    struct client clients[COUNT(names)];
    struct str hosts[COUNT(names)];
    struct server_world m;
    int64_t seq;

    server_open(&m);
    for (size_t i = 0; i < COUNT(names); i++)
        hosts[i] = server_add_host(&m, names[i], "");
    server_pass(&m, 2000);
    for (size_t i = 0; i < COUNT(names); i++) {
        struct buf body;
        struct json_writer w = server_body(&body);

        json_array(&w, "requests");
        json_object(&w, NULL);
        json_cstr(&w, "kind", "host");
        json_str(&w, "csr", server_csr(&m));
        json_end(&w);
        json_end(&w);
        json_end(&w);
        client_open(&m, &clients[i],
                    server_request(&m, sender_host(&m, hosts[i]), "POST", "/v1/agent/certificates",
                                   buf_str(&body)));
        buf_done(&body);
    }
    WORLD_OK(&m.w, ledger_eject(m.w.store, hosts[1], STR("stolen"), &m.alice, &m.w.err));
    for (size_t i = 0; i < COUNT(names); i++) {
        RUN_UNTIL(&m, client_has_ended(&clients[i]));
        CHECK_STR(str_sub(buf_str(&clients[i].in), 9, 3), i == 1 ? "403" : "200");
        client_close(&clients[i]);
    }
    seq = world_get(&m.w, arena_printf(&m.w.arena, "/certs/%.*s/0000000000", STR_ARG(hosts[0])).p)
              .mod_seq;
    CHECK_INT(
        world_get(&m.w, arena_printf(&m.w.arena, "/certs/%.*s/0000000000", STR_ARG(hosts[2])).p)
            .mod_seq,
        seq);
    server_close(&m);
}

static int64_t ask_about_offers(struct server_world *m, struct str host, struct str csr)
{
    struct buf body;
    struct json_writer w = server_body(&body);

    json_str(&w, "host", host);
    json_str(&w, "csr", csr);
    json_strs(&w, "offers", NULL, 0);
    return server_post(m, SENDER_STRANGER, "/v1/agent/recover", &w).status;
}

TEST(good_joins_from_one_address_do_not_count_as_refusals)
{
    struct server_world m;
    struct token token;
    struct str host, csr;
    unsigned asked = 0;

    server_open(&m);
    token = server_token(&m, (struct enrol_token){.uses = 61});
    for (int i = 0; i < 61; i++) {
        csr = server_csr(&m);
        host = node_text(server_join(&m, &token, arena_printf(&m.w.arena, "h%d", i).p, csr, 0).body,
                         "hostId");
        CHECK_INT(ask_about_offers(&m, host, csr), 200);
    }
    while (asked < 200 && ask_about_offers(&m, host, csr) == 200)
        asked++;
    CHECK(asked >= 60 && asked < 200);
    server_close(&m);
}
