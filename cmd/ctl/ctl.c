/* The commands about tokens, and the table of those that read documents or files. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "cmd/cli/call.h"
#include "cmd/cli/command.h"
#include "cmd/cli/output.h"
#include "cmd/cli/table.h"
#include "cmd/ctl/analyze.h"
#include "cmd/ctl/audit.h"
#include "cmd/ctl/convert.h"
#include "cmd/ctl/explain_field.h"
#include "cmd/ctl/files.h"
#include "cmd/ctl/get.h"
#include "cmd/ctl/lint.h"
#include "cmd/ctl/secure.h"
#include "mesh/base/limits.h"
#include "mesh/format/json_writer.h"

/* ---- tokens ---- */

/* A namespace is the grant of all its services. An empty one is sent too, and refused. */
static struct str token_services(const struct args *a, struct arena *arena)
{
    struct str list = STR(""), rest, ns;

    if (!args_has(a, "namespace"))
        return str_from(args_text(a, "service", ""));
    rest = arena_printf(arena, "%s,", args_text(a, "namespace", ""));
    while (str_cut(&rest, ',', &ns))
        list = arena_printf(arena, "%.*s%s%.*s/*", STR_ARG(list), list.n ? "," : "", STR_ARG(ns));
    return list;
}

/* An empty list, as from a variable that is not set, would lift the restriction. */
static bool has_empty_restriction(const struct args *a)
{
    static const char *const names[] = {"from", "service", "namespace"};

    for (size_t i = 0; i < COUNT(names); i++) {
        const char *list = args_text(a, names[i], NULL);

        if (list && !list[strspn(list, ", ")]) {
            fprintf(stderr, "weft: --%s is empty; omit it for a token without this restriction\n",
                    names[i]);
            return true;
        }
    }
    return false;
}

static int token_create(const struct args *a)
{
    struct call c;
    struct json_writer *w;
    int code;

    if (has_empty_restriction(a))
        return EXIT_USAGE;
    if (args_has(a, "namespace") && args_has(a, "service")) {
        fprintf(stderr, "weft: give --namespace or --service; one service of a namespace is "
                        "--service NAMESPACE/NAME\n");
        return EXIT_USAGE;
    }
    call_init(&c, a);
    w = call_object(&c);
    json_cstr(w, "uses", args_text(a, "uses", "1"));
    json_cstr(w, "ttl", args_text(a, "ttl", "1h"));
    json_str_if(w, "services", token_services(a, &c.arena));
    json_str_if(w, "from", str_from(args_text(a, "from", "")));
    json_str_if(w, "labels", str_from(args_text(a, "label", "")));
    if (args_has(a, "remove-after"))
        json_cstr(w, "removeAfter", args_text(a, "remove-after", ""));
    json_flag(w, "approval", args_has(a, "approval"));
    json_flag(w, "server", args_has(a, "server"));
    code = call_ask_json(&c, "POST", STR("/v1/tokens"));
    if (code < 0 && !output_response(a, &c.body)) {
        struct str token = node_text(c.root, "token");

        /* The token alone on standard output, so that $(weft token create) works. */
        fprintf(stderr, "valid until %.*s, %.*s use(s); on the %s\n",
                STR_ARG(node_text(c.root, "expires")), STR_ARG(node_text(c.root, "uses")),
                args_has(a, "server") ? "new server:\n  weft server join TOKEN --advertise HOST:PORT --start"
                                      : "host:\n  weft join TOKEN");
        printf("%.*s\n", STR_ARG(token));
    }
    return call_done(&c, code < 0 ? EXIT_DONE : code);
}

static int token_list(const struct args *a)
{
    return get_list(a, STR("/v1/tokens"), table_tokens);
}

static int token_revoke(const struct args *a)
{
    struct call c;
    int code;

    call_init(&c, a);
    code = call_ask_json(&c, "DELETE",
                         arena_printf(&c.arena, "/v1/tokens/%s", call_escaped(&c.arena, str_from(a->rest[0]))));
    if (code < 0 && !output_response(a, &c.body))
        printf("token %s revoked\n", a->rest[0]);
    return call_done(&c, code < 0 ? EXIT_DONE : code);
}

/* ---- the table ---- */

#define OUTPUT_FLAG                                                                                \
    {                                                                                              \
        "output", 'o', FLAG_TEXT, "table|wide|yaml|json|name", "Output format (default table)."         \
    }
static const struct flag lint_flags[] = {
    FILES_FLAGS,
    FILES_NAMESPACE_FLAG,
    {"allow-not-yet", 0,   FLAG_SWITCH,   NULL,
     "Report fields that are not supported yet (WEFT1601), but do not fail because of them."        },
    {"fail-on", 0, FLAG_TEXT, "warning|error", "The least severity that fails (default error)."},
    ANALYZE_IGNORE_FLAG,
    FILES_SKIP_FLAG,
    {"output",        'o', FLAG_TEXT,     "text|json", "Output format (default text)."},
};
static const struct flag convert_flags[] = {
    FILES_FLAGS,
    {"output", 'o', FLAG_TEXT,     "yaml|json|ini", "Output syntax (default yaml)."},
    {"derived", 0, FLAG_SWITCH, NULL, "Print the documents that weft derives from those of the Kubernetes Gateway API."},
    {"domain", 0, FLAG_TEXT, "DOMAIN", "With --cluster or --derived: the DNS domain of services (default cluster.local)."},
};
static const struct flag field_flags[] = {
    {"recursive", 'r', FLAG_SWITCH, NULL, "Include nested fields."},
    {"output", 'o', FLAG_TEXT, "text|json", "Output format (default text)."},
};
static const struct flag get_flags[] = {
    GET_NAMESPACE_FLAG,
    GET_SELECTOR_FLAGS,
    GET_PAGE_FLAGS,
    AUDIT_FLAGS,
    {"output", 'o', FLAG_TEXT, "table|wide|yaml|json|ini|name",
     "Output format (default table); wide has more columns; ini for documents only."},
    CALL_SOCKET_FLAG,
};
static const struct flag token_flags[] = {
    {"uses",    0, FLAG_TEXT, "N",          "How many hosts may join with it (default 1)."    },
    {"ttl",     0, FLAG_TEXT, "DURATION",   "Validity period (default 1h)."              },
    {"service", 0, FLAG_TEXT, "NAME[,...]",
     "Services the host may offer, NAME or NAMESPACE/NAME (default: names that no other host has)."      },
    {"namespace", 'n', FLAG_TEXT, "NAME[,...]", "The host may offer any service of these namespaces, and no other."},
    {"label", 0, FLAG_TEXT, "KEY=VALUE[,...]",
     "Grant these labels to the token's services, and reserve them in the mesh."},
    {"from",    0, FLAG_TEXT, "CIDR[,...]", "Addresses from which the host may join (default: any)."},
    {"approval", 0, FLAG_SWITCH, NULL, "Hosts wait until an operator approves them: weft host approve HOST."},
    {"server", 0, FLAG_SWITCH, NULL, "For one further server instead of hosts: weft server join. It gives all keys of the mesh."},
    {"remove-after", 0, FLAG_TEXT, "DURATION",
     "Remove a host that has been away so long (default: remove_after of server.ini)."},
    JSON_FLAG,
    CALL_SOCKET_FLAG,
};
static const struct flag list_flags[] = {OUTPUT_FLAG, CALL_SOCKET_FLAG};
static const struct flag plain_flags[] = {JSON_FLAG, CALL_SOCKET_FLAG};
const struct command ctl_commands[] = {
    {"lint", "-f FILE... [flags]", "Check documents without a server.",
     "Makes the checks of apply that need no registered workloads, within and between the documents.\n"
     "The exit code is 4 if there is an error, and with --fail-on warning 1 if there is a warning.\n\n"
     "  weft lint -f rules/\n  weft lint -f rules.yaml -o json --allow-not-yet",
     lint_flags, COUNT(lint_flags), 0, ARGS_MAX, lint_run},
    {"convert", "-f FILE... [flags]", "Convert documents between YAML, JSON and INI.",
     "The syntax of a file is detected by its name (.yaml, .yml, .json, .ini), that of standard input by its first characters.\n"
     "The output is the canonical form that get prints: without comments and default values, with namespaces. Documents that\n"
     "are not supported yet are converted as well. An EnvoyFilter that only inserts Lua filters becomes TrafficExtensions.\n"
     "If there is an error, nothing is printed. No server is needed.\n\n"
     "  weft convert -f rules.yaml -o ini\n  weft convert -f rules/ -o json\n  cat x.ini | weft convert -f -\n"
     "  kubectl get services,pods,deployments -n till -o json | weft convert --cluster k8s",
     convert_flags, COUNT(convert_flags), 0, ARGS_MAX, convert_run},
    {"explain-field", "[FIELD] [flags]", "Describe a field of a document.",
     "Prints its description, type, default and rules, and whether it is supported. For a kind, lists its fields; without an\n"
     "argument, lists the kinds.\n\n"
     "  weft explain-field virtualservice.spec.http.retries\n  weft explain-field dr -r\n  weft explain-field vs.http.match -o json",
     field_flags, COUNT(field_flags), 0, 1, explain_field_run},
    {"get", "KIND [NAME] [flags]", "Show documents, or hosts, services, endpoints, certificates, tokens, revisions, audit.",
     "Kinds of documents, with their short names: gateways (gw), virtualservices (vs),\n"
     "destinationrules (dr), serviceentries (se), workloadentries (we), workloadgroups (wg),\n"
     "sidecars, peerauthentications (pa), requestauthentications (ra), authorizationpolicies (ap),\n"
     "telemetries, wasmplugins, trafficextensions, meshconfigs, meshnetworks, credentials (cred),\n"
     "ratelimits (rl), identityproviders (idp), namespaces (ns), serviceaccounts (sa), and proxyconfigs.\n"
     "Those of the Kubernetes Gateway API: kubernetesgateways (gtw), httproutes, grpcroutes, tlsroutes,\n"
     "tcproutes, referencegrants (refgrant), backendtlspolicies (btlspolicy) and gatewayclasses (gc).\n"
     "services and endpoints are those of the mesh; svc/NAME is a Service document, if there is one.\n"
     "all stands for the documents of every kind. Without -n, services, endpoints and certificates are\n"
     "those of all namespaces.\n\n"
     "A selector joins terms by commas: app=web, app!=web, app, !app, \"app in (a,b)\", \"app notin (a,b)\".\n"
     "Of revisions and audit, the newest 500 are shown unless --limit says otherwise.\n\n"
     "  weft get hosts\n  weft get all -A -l team=shop\n  weft get gw,vs -A\n  weft get vs reviews -o yaml",
     get_flags, COUNT(get_flags), 1, 2, get_run},
    {"secure", "[SERVICE] [flags]", "Require mutual TLS of callers.",
     "If no workload is selected, or another policy leaves a service or a namespace open, the policy is stored, but the "
     "exit code is 1. An exempted port stays open, with a warning.\n\n"
     "  weft secure --check\n  weft secure -n shop\n  weft secure bank --port 8081",
     secure_flags, SECURE_FLAGS, 0, 1, secure_run},
    {"token create", "[flags]", "Create a join token. It is printed once; the server stores only its hash.",
     "  weft token create\n  weft token create --uses 20 --ttl 24h --service web,api --from 10.0.0.0/16\n"
     "  weft token create --uses 20 --namespace shop\n"
     "  weft token create --uses 100 --ttl 30d --approval\n  weft token create --uses 1000 --ttl 365d --remove-after 1h", token_flags,
     COUNT(token_flags), 0, 0, token_create},
    {"token list", "[flags]", "List join tokens, without their secrets.", NULL, list_flags, COUNT(list_flags), 0, 0, token_list},
    {"token revoke", "TOKEN-ID", "Revoke a join token. Hosts that joined with it remain members.", NULL, plain_flags,
     COUNT(plain_flags), 1, 1, token_revoke},
};
const size_t ctl_command_count = COUNT(ctl_commands);
