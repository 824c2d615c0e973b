/* The operator's commands about one host. */
#include <stdio.h>

#include "cmd/cli/call.h"
#include "cmd/cli/drain_checks.h"
#include "cmd/cli/output.h"
#include "cmd/ctl/hosts/bundle.h"
#include "cmd/ctl/hosts/host_drain.h"
#include "mesh/base/limits.h"
#include "mesh/format/json_writer.h"

/* Send METHOD /v1/hosts/HOST[/what]. If `name` is set, the body is an object with that member. */
static int change(const struct args *a, struct call *c, const char *method, const char *what,
                  const char *name, struct str value)
{
    call_init(c, a);
    if (name)
        json_str(call_object(c), name, value);
    return call_ask_json(c, method,
                         arena_printf(&c->arena, "/v1/hosts/%s%s",
                                      call_escaped(&c->arena, str_from(a->rest[0])), what));
}

static void print_warning(const struct call *c, const char *member)
{
    if (node_text(c->root, member).n == 0)
        return;
    (void)fflush(stdout);
    fprintf(stderr, "weft: warning: %.*s\n", STR_ARG(node_text(c->root, member)));
}

static void warn_of_unserved(const struct call *c)
{
    (void)fflush(stdout);
    for (const struct node *n = node_first(c->root, "unserved"); n; n = n->next)
        fprintf(stderr, "weft: warning: no other host serves %.*s, so calls to it fail\n",
                STR_ARG(n->text));
}

static int eject_run(const struct args *a)
{
    struct call c;
    int code = change(a, &c, "POST", "/eject", NULL, STR_NONE);

    if (code < 0 && !output_response(a, &c.body)) {
        output_text("host %s ejected: its services are withdrawn, and all agents refuse its "
                    "certificates from now on\n",
                    a->rest[0]);
        if (node_text(c.root, "away").n && !str_eq(node_text(c.root, "away"), STR("0")))
            printf("%.*s agent(s) without a session follow when they are back: weft status\n",
                   STR_ARG(node_text(c.root, "away")));
    }
    if (code < 0) {
        warn_of_unserved(&c);
        print_warning(&c, "warning");
        print_warning(&c, "envoyWarning");
    }
    return call_done(&c, code < 0 ? EXIT_DONE : code);
}

static void print_grants(const struct call *c);

static int approve_run(const struct args *a)
{
    struct call c;
    struct buf list;
    int code;

    buf_init(&list, LIMIT_API_BODY_BYTES);
    for (size_t i = 1; i < a->rest_count; i++)
        buf_printf(&list, "%s%s", i > 1 ? "," : "", a->rest[i]);
    code = change(a, &c, "POST", "/approve", list.n ? "services" : NULL, buf_str(&list));
    buf_done(&list);
    if (code < 0 && !output_response(a, &c.body)) {
        output_text("host %s is a member now\n", a->rest[0]);
        print_grants(&c);
    }
    return call_done(&c, code < 0 ? EXIT_DONE : code);
}

static int refuse_run(const struct args *a)
{
    struct call c;
    int code = change(a, &c, "POST", "/refuse", NULL, STR_NONE);

    if (code < 0 && !output_response(a, &c.body))
        output_text("host %s was refused; to ask again it needs another use of a token\n",
                    a->rest[0]);
    return call_done(&c, code < 0 ? EXIT_DONE : code);
}

static int remove_run(const struct args *a)
{
    struct call c;
    int code = change(a, &c, "DELETE", "", NULL, STR_NONE);

    if (code < 0 && !output_response(a, &c.body))
        output_text(
            "host %s removed: its name and its services are free, and all agents refuse its "
            "certificates; to be a member again it joins with a new token\n",
            a->rest[0]);
    if (code < 0) {
        warn_of_unserved(&c);
        print_warning(&c, "envoyWarning");
    }
    return call_done(&c, code < 0 ? EXIT_DONE : code);
}

static int rename_run(const struct args *a)
{
    struct call c;
    int code = change(a, &c, "POST", "/rename", "name", str_from(a->rest[1]));

    if (code < 0 && !output_response(a, &c.body))
        output_text("host %s is called %s now\n", a->rest[0], a->rest[1]);
    return call_done(&c, code < 0 ? EXIT_DONE : code);
}

/* Print the services that the host may offer after the change. */
static void print_grants(const struct call *c)
{
    const struct node *grants = node_get(c->root, STR("grants"));
    const struct node *labels = node_get(c->root, STR("labelGrants"));
    bool is_open = node_is_true(c->root, "unrestricted");

    printf("host %.*s may offer", STR_ARG(node_text(c->root, "name")));
    for (const struct node *n = grants ? grants->first : NULL; n; n = n->next)
        printf("%s %.*s", n == grants->first ? "" : ",", STR_ARG(n->text));
    if (is_open)
        printf("%s every name that nobody has", grants && grants->first ? " and" : "");
    else if (!grants || !grants->first)
        printf(" nothing");
    putchar('\n');
    for (const struct node *n = labels ? labels->first : NULL; n; n = n->next)
        printf("granted label %.*s\n", STR_ARG(n->text));
}

static int change_grants(const struct args *a, const char *what)
{
    struct call c;
    struct buf list;
    int code;

    buf_init(&list, LIMIT_API_BODY_BYTES);
    for (size_t i = 1; i < a->rest_count; i++)
        buf_printf(&list, "%s%s", i > 1 ? "," : "", a->rest[i]);
    code = change(a, &c, "POST", what, "services", buf_str(&list));
    buf_done(&list);
    if (code < 0 && !output_response(a, &c.body))
        print_grants(&c);
    if (code < 0) {
        warn_of_unserved(&c);
        print_warning(&c, "envoyWarning");
    }
    return call_done(&c, code < 0 ? EXIT_DONE : code);
}

static int grant_run(const struct args *a)
{
    return change_grants(a, "/grant");
}

static int revoke_run(const struct args *a)
{
    return change_grants(a, "/revoke");
}

static int crl_run(const struct args *a)
{
    struct call c;
    int code;

    call_init(&c, a);
    code = call_ask(&c, "GET", STR("/v1/revocations"), "application/x-pem-file", "application/json",
                    STR_NONE);
    if (code < 0 &&
        !output_members(a, OUTPUT_MEMBERS("crl", arena_str(&c.arena, buf_str(&c.body)).p)))
        printf("%.*s", STR_ARG(buf_str(&c.body)));
    return call_done(&c, code < 0 ? EXIT_DONE : code);
}

static const struct flag flags[] = {JSON_FLAG, CALL_SOCKET_FLAG};
static const struct flag drain_flags[] = {
    {"deadline", 'd', FLAG_TEXT, "DURATION",
     "Time after which connections that are still open are closed (default 30s)."},
    {"no-wait", 0, FLAG_SWITCH, NULL, "Return at once."},
    DRAIN_FLAGS,
    JSON_FLAG,
    CALL_SOCKET_FLAG,
};

static const struct flag undrain_flags[] = {UNDRAIN_FLAGS, JSON_FLAG, CALL_SOCKET_FLAG};

static const struct flag bundle_flags[] = {
    {"address", 0, FLAG_TEXT, "IP", "Address at which other hosts reach this one."},
    {"service", 0, FLAG_TEXT, "NAME[,...]",
     "Services the host may offer, NAME or NAMESPACE/NAME (default: names that no other host "
     "has)."},
    {"remove-after", 0, FLAG_TEXT, "DURATION",
     "Remove the host when it has been away so long (default: remove_after of server.ini)."},
    JSON_FLAG,
    CALL_SOCKET_FLAG,
};

const struct command host_commands[] = {
    {"host eject", "HOST",
     "Remove a host permanently: its services are withdrawn and its key is rejected.",
     "For a machine that was stolen, compromised or reinstalled. The server and all agents reject "
     "its key and close its\n"
     "connections at once. A machine with a new key can join under the same name. A host that was "
     "removed within the last 90\n"
     "days can be ejected, too. One that joined by a provider or with --remove-after can be "
     "ejected "
     "until a day after its\n"
     "certificates expire.",
     flags, COUNT(flags), 1, 1, eject_run},
    {"host approve", "HOST [SERVICE...]", "Approve a host that waits to join.",
     "Hosts that join with a token of weft token create --approval wait; weft status and weft get "
     "hosts show them as pending. A\n"
     "request is dropped after a day. With services, the host may offer these, whatever its token "
     "says.\n\n"
     "  weft host approve web-3\n  weft host approve web-3 web shop/api",
     flags, COUNT(flags), 1, ARGS_MAX, approve_run},
    {"host refuse", "HOST", "Refuse a host that waits to join.",
     "It may ask again with another use of a token. To reject its key permanently, use weft host "
     "eject.\n\n  weft host refuse web-3",
     flags, COUNT(flags), 1, 1, refuse_run},
    {"host bundle", "HOST FILE [flags]",
     "Write a file with which a host joins without a connection.",
     "Writes its key, certificate and the server's addresses to FILE, which must not exist and "
     "only its owner can read. Carry it to\n"
     "the host, where weft join --bundle FILE needs no connection. Delete it then: anyone who has "
     "it can impersonate the host.\n\n"
     "  weft host bundle web-3 web-3.bundle --address 10.0.0.13 --service web",
     bundle_flags, COUNT(bundle_flags), 2, 2, bundle_run},
    {"host crl", "", "Print the list of revoked certificates (X.509 CRL).",
     "It lists those of ejected and removed hosts, and of revoked grants.\n\n"
     "For standalone agents, and other programs that trust the mesh's issuer and read such lists. "
     "Agents of the mesh need none. A\n"
     "list is valid for 30 days: fetch it again each day.\n\n"
     "  weft host crl > /etc/weft/edge/certs/mesh.crl",
     flags, COUNT(flags), 0, 0, crl_run},
    {"host remove", "HOST", "Remove a host; its name and its services can be used again.",
     "For a machine that no longer exists. All agents refuse its certificates and close its "
     "connections. It can join "
     "again with\n"
     "a new token; to reject its key permanently, use weft host eject.\n\n  weft host remove web-3",
     flags, COUNT(flags), 1, 1, remove_run},
    {"host drain", "HOST [SERVICE] [flags]",
     "Take a host, or one of its services, out of use without failing a request.",
     "The same as weft drain on that host, which has to be connected. It returns when the last "
     "connection has ended.\n\n  weft host drain web-3\n  weft host drain web-3 shop/api "
     "--deadline 5m",
     drain_flags, COUNT(drain_flags), 1, 2, host_drain_run},
    {"host undrain", "HOST [SERVICE] [flags]", "Bring a drained host or service back into use.",
     "Without SERVICE, all that is drained. It returns when that is healthy, unless it was down "
     "before the drain.\n\n  weft host undrain web-3",
     undrain_flags, COUNT(undrain_flags), 1, 2, host_undrain_run},
    {"host rename", "HOST NAME", "Rename a host.", "  weft host rename web-3 web-4", flags,
     COUNT(flags), 2, 2, rename_run},
    {"host grant", "HOST SERVICE...", "Allow a host to offer these services.",
     "NAME or NAMESPACE/NAME, in addition to what it may offer already; '*' allows every name that "
     "no\n"
     "other host has. A running agent applies it at once. weft status shows rejected services.\n"
     "SERVICE:KEY=VALUE grants a label to a service that the host may offer, on all hosts of\n"
     "that service. A Gateway or a Service selects only by labels that were granted.\n\n"
     "  weft host grant web-3 web shop/api\n  weft host grant edge-1 edge:istio=ingressgateway",
     flags, COUNT(flags), 2, ARGS_MAX, grant_run},
    {"host revoke", "HOST SERVICE...", "Revoke a host's permission to offer these services.",
     "The services are withdrawn at once. All agents refuse the host's certificates for them and "
     "close "
     "their connections,\n"
     "unless another grant of the host has the same account. Its other services are not "
     "affected.\n\n"
     "If a name that the host took under a grant with * may still be accepted, the grant is "
     "revoked,\n"
     "but the exit code is 5. Then eject the host.\n\n"
     "SERVICE:KEY=VALUE revokes a label from a service, on all of its hosts.\n\n"
     "  weft host revoke web-3 shop/api\n  weft host revoke web-3 '*'",
     flags, COUNT(flags), 2, ARGS_MAX, revoke_run},
};
const size_t host_command_count = COUNT(host_commands);
