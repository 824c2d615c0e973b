#include "cmd/ctl/diagnose/report_redact.h"

#include "mesh/document/redact.h"
#include "mesh/document/redact_dump.h"

/* Members of pages whose texts stay, so that a new member is hidden until somebody has considered
 * it. These are names, addresses, choices, times and versions. */
static const struct str page_names = STR_INIT(
    "account action actor address addresses admittedBy advertise advertised at away balance "
    "blockedGateways caller callerAddress callers callsAs capture captureBackend "
    "certificateNotAfter cluster code commit commonServices compatibilityLevel condition "
    "confirmBy containers created currentAt digest domain endpoint endpointHost endpoints engine "
    "epoch etcdVersion expires failedEndpoints file fingerprint flags from gatewayAddresses "
    "gateways grants holder host hostId hosts id identity instance issuer joined "
    "kind labelGrants lacks lastBackup lastSeen level link listen locality members "
    "memberSample method mode name names namespace namespaces network notAfter notBefore "
    "noteCodes object oldestAgent oldestAgentHost outbound outcome owner pointer problemCodes "
    "protocol provider refusedLabels release reporter requestId result rival role rootKeyPlace "
    "rootKeyServer rootNamespace roots rotated route scope seen serial server servers service "
    "serviceName services severity side signer silentServers since source stage start state "
    "status stoppedServers store subject subscriptions time tlsLibrary to trafficSince "
    "trustDomain trustDomains until verdict version victims waitingServers who workload zone");

/* Members that hold sentences of weft's own. They are redacted like the lines of a log. */
static const struct str page_sentences = STR_INIT(
    "because callerAddresses cause details error needsRestart next notes problem problems reason "
    "reasons refusal refusals remedy summary text unready withdrawn");

static bool is_listed(struct str list, struct str key)
{
    return key.n > 0 && str_has_word(list, key);
}

static void hide_text(struct node *n)
{
    if (n->kind == NODE_STRING && n->text.n > 0)
        n->text = STR(SCHEMA_REDACTED);
}

static void redact_sentence(struct node *n, struct arena *a)
{
    struct buf kept;

    buf_init(&kept, SIZE_MAX);
    report_redact_log(n->text, &kept);
    n->text = arena_str(a, str_trim(buf_str(&kept)));
    buf_done(&kept);
}

static void keep_page_names(struct node *n, struct str key, struct arena *a)
{
    if (str_eq(key, STR("labels")))
        return;
    if (n->kind == NODE_STRING && is_listed(page_sentences, key))
        redact_sentence(n, a);
    else if (!is_listed(page_names, key))
        hide_text(n);
    for (struct node *c = n->first; c; c = c->next)
        keep_page_names(c, n->kind == NODE_MAP ? c->key : key, a);
}

static void keep_document_names(struct node *list)
{
    const struct node *items = node_get(list, STR("items"));

    for (struct node *n = items ? items->first : NULL; n; n = n->next)
        (void)redact_document(n, REDACT_FOR_OTHERS); /* whether it hid anything does not matter */
}

void report_redact_json(enum report_form form, struct node *root, struct arena *a)
{
    if (form == REPORT_DOCUMENTS)
        keep_document_names(root);
    else if (form == REPORT_CONFIG)
        redact_config_dump(root);
    else
        keep_page_names(root, STR_NONE, a);
}

/* A URL ends at a blank, or with the JSON string that has it. Punctuation is not part of it. */
static size_t url_length(struct str text)
{
    size_t n = 0;

    while (n < text.n && (unsigned char)text.p[n] > ' ' && text.p[n] != '"')
        n += text.p[n] == '\\' && n + 1 < text.n ? 2 : 1;
    return n > 0 && str_has(STR(",:"), text.p[n - 1]) ? n - 1 : n;
}

/* `url` begins after the scheme. A password may have any character, so the last '@' ends it. If
 * that is part of a query instead, what follows is no host. */
static void add_origin(struct str url, struct buf *out)
{
    size_t end = 0, host = 0;

    while (end < url.n && !str_has(STR("/?#"), url.p[end]))
        end++;
    for (size_t i = 0; i < url.n; i++)
        host = url.p[i] == '@' ? i + 1 : host;
    if (host > end) {
        buf_adds(out, SCHEMA_REDACTED);
        return;
    }
    buf_printf(out, "%s%.*s%s", host > 0 ? SCHEMA_REDACTED "@" : "",
               STR_ARG(str_sub(url, host, end - host)), end < url.n ? "/" SCHEMA_REDACTED : "");
}

void report_redact_urls(struct str text, struct buf *out)
{
    size_t at;

    while (str_find(text, STR("://"), &at)) {
        struct str before = str_sub(text, 0, at + 3);

        buf_add(out, before);
        text = str_sub(text, before.n, text.n);
        if (str_ends(before, STR("spiffe://")))
            continue;
        at = url_length(text);
        add_origin(str_sub(text, 0, at), out);
        text = str_sub(text, at, text.n);
    }
    buf_add(out, text);
}

/* Their lines are "KIND NAMESPACE/NAME: TEXT", also for errors, whose text they can choose. */
static size_t kept_length(struct str line)
{
    static const char *const kinds[] = {"TrafficExtension ", "WasmPlugin "};
    size_t kept = line.n, at, colon;

    for (size_t i = 0; i < COUNT(kinds); i++) {
        if (str_find(line, str_from(kinds[i]), &at) &&
            str_find(str_sub(line, at, line.n), STR(": "), &colon))
            kept = MIN(kept, at + colon + 2);
    }
    return kept;
}

/* Return what follows a quoted text, whose opening quote is not part of `s`. */
static struct str skip_quoted(struct str s)
{
    size_t n = 0;

    while (n < s.n && s.p[n] != '"')
        n += s.p[n] == '\\' ? 2 : 1;
    return str_sub(s, n + 1, s.n);
}

/* Append a line without what it quotes, and without the query of any path. */
static void add_own_words(struct str line, struct buf *out)
{
    bool is_in_path = false;

    while (line.n > 0) {
        char c = *line.p;

        line = str_sub(line, 1, line.n);
        buf_addc(out, c);
        if (c == '"') {
            buf_adds(out, SCHEMA_REDACTED "\"");
            line = skip_quoted(line);
        } else if (c == '?' && is_in_path) {
            buf_adds(out, SCHEMA_REDACTED);
            line = str_sub(line, url_length(line), line.n);
        }
        is_in_path = c == '/' || (is_in_path && c != ' ');
    }
}

void report_redact_log(struct str log, struct buf *out)
{
    struct str line;

    while (str_next(&log, '\n', &line)) {
        size_t kept = kept_length(line);

        add_own_words(str_sub(line, 0, kept), out);
        buf_printf(out, "%s\n", kept < line.n ? SCHEMA_REDACTED : "");
    }
}
