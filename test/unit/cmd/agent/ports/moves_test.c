/* Which edits of a service close it under which policy, and what opens it again. */
#include "cmd/agent/ports/moves.h"

#include <unistd.h>

#include "cmd/agent/disk/state_file.h"
#include "mesh/catalog/selectors.h"
#include "test/unit/fixtures/compile_world.h"

#define DOCUMENT(api, kind, ns, name, spec)                                                        \
    "---\napiVersion: " api "\nkind: " kind "\nmetadata: {name: " name ", namespace: " ns          \
    "}\nspec: {" spec "}\n"
#define POLICY(name, spec)                                                                         \
    DOCUMENT("security.istio.io/v1", "AuthorizationPolicy", "shop", name, spec)
#define PEER(ns, name, spec) DOCUMENT("security.istio.io/v1", "PeerAuthentication", ns, name, spec)
#define EXTENSION(spec)                                                                            \
    DOCUMENT("extensions.istio.io/v1alpha1", "TrafficExtension", "shop", "p", spec)
#define LUA(code)    "lua: {inlineCode: '" code "'}, "
#define REFUSAL      "function envoy_on_request(h) h:respond({}) end"
#define SCRIPT(spec) EXTENSION(LUA(REFUSAL) spec)
#define MODULE(spec) EXTENSION(WEB "wasm: {url: 'file:///a.wasm', " spec "}")
#define LIMIT(spec)                                                                                \
    DOCUMENT("weft/v1", "RateLimit", "shop", "p", spec "limits: [{name: a, requests: 1}]")
#define OF(label)     "selector: {matchLabels: {" label "}}, "
#define WEB           OF("app: web")
#define STRICT        "mtls: {mode: STRICT}"
#define DENY          "action: DENY, rules: [{}]"
#define TO(operation) "{to: [{operation: {" operation "}}]}"

enum edit { NONE, NAME, NAMESPACE, LABEL, PORT, NAME_AND_PORT, SECOND_INSTANCE, PROTOCOL, EDITS };

struct host {
    struct world w;
    struct agent_state state;
    struct local_service services[2];
    struct label labels[2];
    struct str files[2];
    char dir[32];
};

/* Returns whether a service is closed. */
static bool compile_host(struct host *h)
{
    const struct self *self = moves_judge(h->state.moves, &h->w.c);
    bool is_closed = false;

    moves_commit(h->state.moves);
    for (size_t i = 0; i < self->service_count; i++) {
        CHECK(self->services[i].lacks_rules == moves_is_closed(h->state.moves, &h->services[i]));
        is_closed |= self->services[i].lacks_rules;
    }
    return is_closed;
}

static void ignore_event(struct agent *a, enum agent_event event)
{
    (void)a;
    (void)event;
}

static void declare(struct host *h, enum edit edit)
{
    const struct str name = edit == NAME || edit == NAME_AND_PORT ? STR("site") : STR("web");
    const size_t count = edit == SECOND_INSTANCE ? 2 : 1;

    h->labels[0] = (struct label){STR("app"), name};
    h->labels[1] = (struct label){STR("tier"), edit == LABEL ? STR("b") : STR("a")};
    h->services[0] = (struct local_service){.ns = edit == NAMESPACE ? STR("lab") : STR("shop"),
                                            .name = name,
                                            .port = edit == PORT || edit == NAME_AND_PORT ? 81 : 80,
                                            .service_port = 8080,
                                            .protocol = edit == PROTOCOL ? STR("TCP") : STR("HTTP"),
                                            .labels = {h->labels, 2}};
    h->services[1] = h->services[0];
    h->services[1].instance = STR("green");
    h->services[1].port = 81;
    h->state.local = (struct local_set){
        .services = h->services, .service_count = count, .written_count = count, .files = h->files};
    h->state.self = (struct self){.services = h->services, .service_count = count};
}

static void set_documents(struct host *h, const char *documents)
{
    world_done(&h->w);
    world_init(&h->w);
    if (*documents)
        world_apply(&h->w, documents);
    h->state.catalog = h->w.c;
}

static void restart(struct host *h)
{
    moves_free(h->state.moves);
    h->state.moves = moves_new(&h->state);
}

static void host_init(struct host *h, const char *documents)
{
    static const struct agent_hooks hooks = {.notify = ignore_event};

    *h = (struct host){.dir = "/tmp/weft-moves-XXXXXX", .files = {STR("a.ini"), STR("b.ini")}};
    CHECK(mkdtemp(h->dir) != NULL);
    h->state.hooks = &hooks;
    h->state.files = state_dir_new(h->dir);
    h->state.snapshot = (struct snapshot *)h; /* it is only compared with NULL */
    world_init(&h->w);
    set_documents(h, documents);
    declare(h, NONE);
    restart(h);
}

static void host_done(struct host *h)
{
    moves_free(h->state.moves);
    state_file_remove(h->state.files, "moves.json");
    state_dir_free(h->state.files);
    CHECK_INT(rmdir(h->dir), 0);
    world_done(&h->w);
}

#define BY_NAME (BIT(NAME) | BIT(NAMESPACE) | BIT(NAME_AND_PORT))
#define BY_PORT (BIT(PORT) | BIT(SECOND_INSTANCE))

static const struct {
    const char *documents;
    unsigned closed_by; /* a set of edits */
} rows[] = {
    {"", 0},
    {PEER("istio-system", "p", STRICT), 0},
    {PEER("shop", "p", STRICT), BIT(NAMESPACE)},
    {PEER("shop", "p", WEB STRICT), BY_NAME},
    {PEER("shop", "p", WEB STRICT) PEER("istio-system", "q", STRICT), 0},
    {PEER("shop", "p", WEB "portLevelMtls: {80: {mode: STRICT}}"), BY_NAME | BY_PORT},
    {PEER("istio-system", "p", STRICT) PEER("shop", "q", OF("tier: b") "mtls: {mode: PERMISSIVE}"),
     BIT(LABEL)},
    {POLICY("p", WEB), BY_NAME},
    {POLICY("p", WEB) PEER("istio-system", "q", STRICT), BY_NAME},
    {POLICY("p", WEB) POLICY("copy", OF("app: site")), BIT(NAMESPACE)},
    {POLICY("p", OF("tier: a")), BIT(NAMESPACE) | BIT(LABEL)},
    {POLICY("p", OF("tier: a")) POLICY("all", ""), BIT(NAMESPACE)},
    {POLICY("p", WEB "rules: [" TO("ports: ['80']") "]"), BY_NAME},
    {POLICY("p", WEB "rules: [" TO("notPorts: ['80']") "]"), BY_NAME | BY_PORT},
    {POLICY("p", WEB "action: AUDIT, rules: [" TO("ports: ['80']") "]"), 0},
    {POLICY("p", WEB DENY) POLICY("all", DENY), BY_NAME},
    {POLICY("p", WEB DENY) POLICY("copy", OF("app: site") DENY), BIT(NAMESPACE)},
    {POLICY("p", WEB "action: CUSTOM, provider: {name: x}, rules: [{}]"), BY_NAME},
    {POLICY("p", "action: DENY, rules: [" TO("ports: ['80']") "]"),
     BIT(NAMESPACE) | BIT(NAME_AND_PORT) | BY_PORT},
    {POLICY("p", WEB "action: DENY, rules: [" TO("ports: ['80', '81']") "]"), BY_NAME},
    {POLICY("p",
            WEB "action: DENY, rules: [" TO("ports: ['80']") ", " TO("ports: ['80', '81']") "]"),
     BY_NAME | BY_PORT},
    {POLICY("p", WEB "action: DENY, rules: [{when: [{key: destination.port, values: ['80']}]}]"),
     BY_NAME | BY_PORT},
    {DOCUMENT("security.istio.io/v1", "RequestAuthentication", "shop", "p", WEB),
     BY_NAME | BIT(PROTOCOL)},
    {LIMIT(WEB), BY_NAME | BIT(PROTOCOL)},
    {LIMIT(OF("tier: a")), BIT(NAMESPACE) | BIT(LABEL) | BIT(PROTOCOL)},
    {LIMIT(""), BIT(NAMESPACE)},
    {SCRIPT(WEB), BY_NAME | BIT(PROTOCOL)},
    {SCRIPT(WEB "match: [{mode: SERVER, ports: [{number: 80}]}]"),
     BY_NAME | BY_PORT | BIT(PROTOCOL)},
    {SCRIPT(WEB "match: [{mode: CLIENT, ports: [{number: 80}]}]"), 0},
    {EXTENSION(WEB LUA("function envoy_on_request(h) end")), 0},
    {EXTENSION(WEB LUA("weft_fail_strategy = \"FAIL_OPEN\" " REFUSAL)), 0},
    {EXTENSION(WEB LUA(REFUSAL " -- weft_fail_strategy = \"FAIL_OPEN\"")), BY_NAME | BIT(PROTOCOL)},
    {MODULE(""), BY_NAME | BIT(PROTOCOL)},
    {MODULE("type: NETWORK"), BY_NAME},
    {MODULE("failStrategy: FAIL_OPEN"), 0},
    {EXTENSION(WEB "phase: STATS, wasm: {url: 'file:///a.wasm'}"), 0},
};

static void check_edit(size_t row, enum edit edit, bool is_found_at_start)
{
    const bool closes = rows[row].closed_by & BIT(edit);
    struct host h;
    struct err err;

    host_init(&h, rows[row].documents);
    CHECK(!compile_host(&h));
    declare(&h, edit);
    if (is_found_at_start)
        restart(&h);
    else if (BIT(edit) & BY_PORT)
        CHECK_INT(moves_check(h.state.moves, &h.state.local, &err), closes ? -1 : 0);
    for (int i = 0; i < 2; i++) {
        if (compile_host(&h) != closes)
            fail_msg("row %zu, edit %d, start %d", row, edit, i);
        restart(&h);
    }
    declare(&h, NONE); /* the way back may leave a policy of the new state */
    CHECK(!compile_host(&h) || !closes);
    host_done(&h);
}

TEST_WITH_MODULES(an_edit_closes_a_service_only_if_it_loses_a_restriction)
{
    for (size_t row = 0; row < COUNT(rows); row++) {
        for (enum edit edit = NONE; edit < EDITS; edit++) {
            check_edit(row, edit, false);
            check_edit(row, edit, true);
        }
    }
}

TEST(a_closed_service_opens_with_a_policy_or_a_release)
{
    for (int releases = 0; releases < 2; releases++) {
        struct host h;

        host_init(&h, POLICY("p", WEB DENY));
        CHECK(!compile_host(&h) && !moves_release(h.state.moves, 80));
        declare(&h, NAME);
        set_documents(&h, ""); /* the server sends only the policies of the new name */
        CHECK(compile_host(&h) && !moves_release(h.state.moves, 81));
        if (releases)
            CHECK(moves_release(h.state.moves, 80));
        else
            set_documents(&h, POLICY("p", OF("app: site") DENY));
        CHECK(!compile_host(&h));
        restart(&h);
        CHECK(!compile_host(&h));
        host_done(&h);
    }
}

static void set_selectors(struct host *h, const char *json)
{
    struct resources r;

    resources_init(&r);
    if (json)
        resources_put(&r, STR(SELECTORS_KEY), str_from(json));
    moves_take_selectors(h->state.moves, &r);
    resources_done(&r);
}

TEST(new_labels_miss_only_a_document_that_still_exists)
{
    static const struct {
        const char *selectors;
        bool is_closed;
    } servers[] = {
        {"{\"items\":[],\"documents\":[\"RateLimit/shop/p\"]}", true},
        {"{\"items\":[],\"documents\":[\"RateLimit/shop/other\"]}", false},
        {"{\"items\":[]}", true}, /* the server does not tell */
        {NULL, false},
    };

    for (size_t i = 0; i < COUNT(servers); i++) {
        struct host h;

        host_init(&h, LIMIT(OF("tier: a")));
        CHECK(!compile_host(&h));
        declare(&h, LABEL);
        set_documents(&h, "");
        set_selectors(&h, servers[0].selectors);
        CHECK(compile_host(&h));
        restart(&h);
        set_selectors(&h, servers[i].selectors);
        CHECK(compile_host(&h) == servers[i].is_closed);
        host_done(&h);
    }
}

TEST(a_policy_that_was_deleted_or_a_service_that_was_removed_closes_nothing)
{
    for (int removes = 0; removes < 2; removes++) {
        struct host h;

        host_init(&h, POLICY("p", WEB DENY));
        CHECK(!compile_host(&h));
        if (removes)
            h.state.local.service_count = h.state.self.service_count = 0;
        else
            set_documents(&h, "");
        CHECK(!compile_host(&h));
        declare(&h, NAME);
        CHECK(!compile_host(&h));
        host_done(&h);
    }
}

TEST(the_restrictions_are_kept_while_the_rules_of_the_new_name_are_missing)
{
    struct host h;

    host_init(&h, POLICY("p", WEB DENY));
    CHECK(!compile_host(&h));
    declare(&h, NAME);
    set_documents(&h, "");
    h.state.self.service_count = 0;
    CHECK(!compile_host(&h));
    declare(&h, NAME);
    CHECK(compile_host(&h));
    host_done(&h);
}

TEST(the_port_of_the_service_closes_a_new_instance_but_none_that_served_before_an_upgrade)
{
    for (int has_served = 0; has_served < 2; has_served++) {
        const struct state_file saved = {.name = "state.json", .max_bytes = 2};
        struct buf text;
        struct host h;

        host_init(&h, POLICY("p", WEB "action: DENY, rules: [" TO("ports: ['8080']") "]"));
        buf_init(&text, 2);
        buf_adds(&text, "{}");
        CHECK(!has_served || state_file_save(h.state.files, &saved, &text, NULL) == 0);
        restart(&h);
        CHECK(compile_host(&h) == !has_served);
        state_file_remove(h.state.files, saved.name);
        buf_done(&text);
        host_done(&h);
    }
}

TEST(a_standalone_agent_follows_what_it_compiles)
{
    for (enum edit edit = NAME; edit <= NAMESPACE; edit++) {
        struct local_set before = {0};
        struct host h;

        host_init(&h, POLICY("p", WEB DENY));
        h.state.settings.standalone_dir = h.dir;
        h.state.local = before;
        restart(&h);
        CHECK(!compile_host(&h));
        declare(&h, edit);
        h.state.local = before;
        CHECK(compile_host(&h));
        host_done(&h);
    }
}
