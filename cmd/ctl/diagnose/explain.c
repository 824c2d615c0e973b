/* weft explain: how a call between two services is handled, and which documents decide it. */
#include <stdio.h>

#include "cmd/cli/call.h"
#include "cmd/cli/output.h"
#include "cmd/ctl/diagnose/explain_avoided.h"
#include "cmd/ctl/diagnose/explain_flag.h"
#include "cmd/ctl/diagnose/explain_request.h"
#include "mesh/expr/url.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"

/* SERVICE[:PORT]; more than one colon is an IPv6 address. */
static void put_service(struct json_writer *w, struct str text)
{
    size_t at = text.n;
    uint64_t port;

    while (at > 0 && text.p[at - 1] != ':')
        at--;
    if (at > 0 && str_uint(str_sub(text, at, text.n), 0, UINT64_MAX, &port) &&
        !str_has(str_sub(text, 0, at - 1), ':')) {
        json_str_if(w, "port", str_sub(text, at, text.n));
        text = str_sub(text, 0, at - 1);
    }
    json_str_if(w, "service", text);
}

/* The called service and the path, which a URL gives together. Returns false if it has been said
 * why they cannot be used. */
static bool put_target(struct json_writer *w, const struct args *a)
{
    const struct str text = str_from(a->rest[1]);
    const bool is_https = str_starts(text, STR("https://"));
    struct str path = str_from(args_text(a, "path", ""));
    struct url url;
    struct err err;

    if (!is_https && !str_starts(text, STR("http://"))) {
        put_service(w, text);
    } else if (url_parse_request(text, &url, &err) || !url.host.n ||
               (url.target.n && url.target.p[0] != '/') || (url.target.n && path.n)) {
        fprintf(stderr,
                "weft: %s: write SCHEME://HOST[:PORT][/PATH], and no --path beside a path\n",
                a->rest[1]);
        return false;
    } else {
        json_str_if(w, "service", url.host);
        json_str_if(w, "port", url.port.n ? url.port : is_https ? STR("443") : STR("80"));
        path = url.target.n ? url.target : path;
    }
    json_str_if(w, "path", path);
    return true;
}

/* Returns false if a header has no name. */
static bool put_headers(struct json_writer *w, const struct args *a)
{
    const char *header;

    json_object(w, "headers");
    for (size_t i = 0; (header = args_nth(a, "header", i)); i++) {
        struct str value = str_from(header), name;

        if (!str_cut(&value, ':', &name)) {
            fprintf(stderr, "weft: --header \"%s\": write NAME: VALUE\n", header);
            return false;
        }
        json_key(w, str_trim(name));
        json_str(w, NULL, str_trim(value));
    }
    json_end(w);
    return true;
}

static void print_step(const struct node *s)
{
    struct str document = node_text(s, "document"), file = node_text(s, "file");

    printf("%-10.*s %.*s\n", STR_ARG(node_text(s, "name")), STR_ARG(node_text(s, "result")));
    if (document.n == 0)
        return;
    printf("%-10s by %.*s", "", STR_ARG(document));
    if (node_text(s, "rule").n)
        printf(", rule %.*s", STR_ARG(node_text(s, "rule")));
    if (file.n)
        printf(" (%.*s:%.*s)", STR_ARG(file), STR_ARG(node_text(s, "line")));
    printf("\n");
}

static struct node *fetch_avoided(struct call *c, const struct args *a)
{
    const struct node *services = node_get(c->root, STR("destinations"));
    struct node *list = node_new(&c->arena, NODE_LIST);

    for (const struct node *n = services ? services->first : NULL; n; n = n->next)
        avoided_fetch(a, node_text(c->root, "host"), n->text, STR_NONE, &c->arena, list);
    return list;
}

static void print_json(struct call *c, struct node *avoided)
{
    struct node *root = node_copy(&c->arena, c->root);
    struct buf text;

    node_set(root, STR("avoided"), avoided);
    buf_init(&text, SIZE_MAX);
    json_write(root, 0, &text);
    printf("%.*s\n", STR_ARG(buf_str(&text)));
    buf_done(&text);
}

static int print(struct call *c, const struct args *a, bool is_json)
{
    const struct node *steps = node_get(c->root, STR("steps"));
    struct node *avoided = fetch_avoided(c, a);

    if (is_json) {
        print_json(c, avoided);
    } else {
        for (const struct node *s = steps ? steps->first : NULL; s; s = s->next)
            print_step(s);
        avoided_print_lines(avoided, "avoided    ");
        if (node_text(c->root, "remedy").n)
            printf("next       to allow every call of this caller: %.*s\n",
                   STR_ARG(node_text(c->root, "remedy")));
    }
    return node_is_true(c->root, "allowed") ? EXIT_DONE : EXIT_FINDINGS;
}

static int explain_run(const struct args *a)
{
    int code = EXIT_USAGE;
    struct call c;
    struct json_writer *w;

    if (a->rest_count == 1) {
        code = explain_flag_run(a);
        return code < 0 ? explain_request_run(a) : code;
    }
    if (args_has(a, "agent")) {
        fprintf(stderr, "weft: --agent is for a REQUEST-ID; rules of CALLER and SERVICE are "
                        "explained by the server\n");
        return EXIT_USAGE;
    }
    call_init(&c, a);
    w = call_object(&c);
    json_str_if(w, "caller", str_from(a->rest[0]));
    json_str_if(w, "method", str_from(args_text(a, "method", "")));
    json_str_if(w, "token", str_from(args_text(a, "token", "")));
    if (put_target(w, a) && put_headers(w, a)) {
        code = call_ask_json(&c, "POST", STR("/v1/explain"));
        code = code < 0 ? print(&c, a, output_is_json(a)) : code;
    }
    return call_done(&c, code);
}

static const struct flag flags[] = {
    {"method", 'X', FLAG_TEXT, "METHOD", "Method of the request (default GET)."},
    {"path", 0, FLAG_TEXT, "PATH", "Path of the request, with its query (default /)."},
    {"header", 'H', FLAG_REPEATED, "NAME: VALUE", "A header of the request; may be repeated."},
    {"token", 0, FLAG_TEXT, "JWT", "A token that the request carries."},
    {"output", 'o', FLAG_TEXT, "text|json", "Output format (default text)."},
    CALL_AGENT_FLAG,
    CALL_SOCKET_FLAG,
};

const struct command explain_command = {
    "explain",
    "CALLER SERVICE[:PORT] | REQUEST-ID | FLAG [flags]",
    "Explain what becomes of a call, or what became of a request: route, endpoints, mutual TLS, "
    "policies.",
    "CALLER is a host, or a service: the first host that offers it. Nothing is sent: the rules of "
    "both hosts evaluate the\n"
    "request as their agents would. Each step names the document, rule, file and line that "
    "decides. Exit code 1: the call\n"
    "is refused. The caller's agent adds the endpoints that it avoids, since when and why.\n"
    "\n"
    "REQUEST-ID is the x-request-id of a request that was sent, or the ID of its trace. The cause "
    "of a failure comes first, and then each call\n"
    "on its way, with its result and time. Access logs and weft tap have it. Exit code 1: the "
    "request failed.\n"
    "\n"
    "FLAG is a response flag of an access log or a metric.\n"
    "\n"
    "  weft explain UF,URX\n"
    "  weft explain edge https://www.example.com/cart\n"
    "  weft explain shop web --path /admin --header 'x-user: ann'\n"
    "  weft explain 6f1c2a0e-93b1-4d0a-8d7e-52f1a9c3b7e4",
    flags,
    COUNT(flags),
    1,
    2,
    explain_run};
