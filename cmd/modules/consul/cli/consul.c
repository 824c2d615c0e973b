/* weft consul check: lists what would be lost if Consul stopped. Every agent says what its clients
 * have needed Consul for, and one reads Consul's catalog (cmd/modules/consul/agent/survey.h). */
#include <stdio.h>
#include <unistd.h>

#include "cmd/cli/call.h"
#include "cmd/cli/module.h"
#include "cmd/cli/output.h"
#include "cmd/cli/table.h"
#include "mesh/format/json.h"

#define POLL_US 200000
#define POLLS   600

struct inquiry {
    struct call call;
    struct arena arena;
    struct node *pages; /* of the hosts that have consul_previous, by name */
    struct node *items;
    bool is_merged;     /* on some host; else no client gets Consul's services, which go stale */
    uint64_t watched_s; /* by the agent that started last */
};

static void add_item(struct inquiry *x, struct str kind, struct str host, struct str name)
{
    struct node *item = node_new(&x->arena, NODE_MAP);

    node_set(item, STR("kind"), node_string(&x->arena, kind));
    node_set(item, STR("host"), node_string(&x->arena, host));
    node_set(item, STR("name"), node_string(&x->arena, name));
    node_append(x->items, item);
}

/* Returns NULL if the agent does not answer. */
static struct node *fetch_page(struct inquiry *x, struct str host, const char *page)
{
    const struct str path = arena_printf(&x->arena, "/v1/hosts/%.*s/pages/%s", STR_ARG(host), page);
    struct node *root;
    struct err ignored;

    if (call_send(&x->call, "GET", path, "text/plain", NULL, STR_NONE, &ignored) ||
        x->call.status != 200 ||
        json_read(arena_str(&x->arena, buf_str(&x->call.body)), &x->arena, &root, &ignored))
        return NULL;
    return root;
}

static void ask_host(struct inquiry *x, struct str name)
{
    struct node *page = fetch_page(x, name, "consul");

    if (!page)
        add_item(x, STR("unknown"), name, STR("its agent does not answer"));
    if (!page || page->count == 0)
        return;
    node_set(x->pages, name, page);
    x->is_merged |= node_is_true(page, "merges");
    x->watched_s = MIN(x->watched_s, node_uint(page, "uptimeSeconds"));
    if (node_is_true(page, "bypassed"))
        add_item(x, STR("unknown"), name,
                 STR("Consul still has port 8500, so weft does not see its clients"));
    for (const struct node *n = node_first(page, "needs"); n; n = n->next)
        add_item(x, STR("client"), name, n->text);
}

/* Take the catalog from the first host that can read all of it. */
static const struct node *fetch_catalog(struct inquiry *x)
{
    struct str why = STR("no host has consul_previous");

    for (const struct node *host = x->pages->first; host; host = host->next) {
        const struct node *page = fetch_page(x, host->key, "consul_catalog");

        for (int i = 0; i < POLLS && node_is_true(page, "pending"); i++) {
            (void)usleep(POLL_US);
            page = fetch_page(x, host->key, "consul_catalog");
        }
        if (node_get(page, STR("items")))
            return page;
        why = node_text(page, "error").n ? node_text(page, "error") : STR("no agent answers");
    }
    add_item(x, STR("unknown"), STR(""),
             arena_printf(&x->arena, "Consul's catalog was not read: %.*s", STR_ARG(why)));
    return NULL;
}

/* Add an item of the catalog, unless the host at its node's address has it too. */
static void compare(struct inquiry *x, const struct node *item)
{
    const struct str kind = node_text(item, "kind"), name = node_text(item, "name");
    const struct node *host = x->pages->first;

    if (!x->is_merged && str_has_word(STR("service check"), kind))
        return;
    while (host && !str_eq(node_text(host, "address"), node_text(item, "address")))
        host = host->next;
    if (host && str_eq(kind, STR("node")) && !str_eq_nocase(host->key, name))
        add_item(x, STR("node name"), host->key, name);
    else if (!host ||
             !(str_eq(kind, STR("node")) ||
               (str_eq(kind, STR("check")) && node_list_has(node_get(host, STR("checks")), name))))
        add_item(x, kind, node_text(item, "node"), name);
}

static void print(const struct inquiry *x)
{
    static const struct table_column columns[] = {
        {"KIND", "kind"}, {"HOST", "host"}, {"ONLY IN CONSUL", "name"}, {NULL, NULL}};
    struct output_object o;

    if (output_is_json(x->call.args)) {
        json_node(output_begin(&o), "items", x->items);
        json_uint(&o.writer, "watchedSeconds", x->pages->count ? x->watched_s : 0);
        output_end(&o);
    } else if (x->items->count) {
        table_print(x->items, x->items, columns);
        output_text(
            "Consul cannot stop yet. A client's row stays until its host's agent restarts.\n");
    } else {
        output_text("Consul can stop for the mesh: weft has all that it has, and no client has "
                    "needed it since the agents started, at least %llu min ago.\n",
                    (unsigned long long)x->watched_s / 60);
        output_text("weft does not see clients that call Consul's servers directly, such as a "
                    "site's nameserver. Move those to an agent before you stop the servers.\n");
    }
}

static int check_run(const struct args *a)
{
    struct inquiry x = {.watched_s = UINT64_MAX};
    int code;

    call_init(&x.call, a);
    x.pages = node_new(&x.arena, NODE_MAP);
    x.items = node_new(&x.arena, NODE_LIST);
    code = call_ask_json(&x.call, "GET", STR("/v1/hosts"));
    for (const struct node *n =
             code < 0 && x.call.root ? node_first(node_copy(&x.arena, x.call.root), "items") : NULL;
         n && code < 0; n = n->next) {
        if (!str_eq(node_text(n, "state"), STR("active")) ||
            str_eq(node_text(n, "version"), STR("envoy")))
            continue;
        ask_host(&x, node_text(n, "name"));
        code = x.call.status == 403 ? call_refused(&x.call) : -1;
    }
    if (code < 0) {
        for (const struct node *n = node_first(fetch_catalog(&x), "items"); n; n = n->next)
            compare(&x, n);
        print(&x);
        code = x.items->count ? EXIT_FINDINGS : EXIT_DONE;
    }
    arena_done(&x.arena);
    return call_done(&x.call, code);
}

static const struct flag flags[] = {JSON_FLAG, CALL_SOCKET_FLAG};

static const struct command consul_check_command = {
    "consul check",
    "[flags]",
    "Say whether Consul can stop.",
    "Lists, for the whole mesh, the keys, sessions, services, checks, nodes and meta data that "
    "only "
    "Consul has, and what clients have needed it for since the agents started. The exit code is 1 "
    "if "
    "there is any, or if something could not be read.\n\n  weft consul check",
    flags,
    COUNT(flags),
    0,
    0,
    check_run};

const struct cli_module consul_cli = {
    .commands = &consul_check_command,
    .command_count = 1,
    .follows = "gossip rotate",
    .group = "hosts",
};
