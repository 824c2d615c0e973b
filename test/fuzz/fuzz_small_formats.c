/* The same text for each parser that is too small for a fuzzer of its own. */
#include "test/fuzz/fuzz.h"

#include "cmd/agent/capture/xtables_text.h"
#include "cmd/cli/context.h"
#include "cmd/modules/providers/documents/identity_provider.h"
#include "cmd/modules/traffic/server/incidents/incidents.h"
#include "mesh/expr/url.h"
#include "mesh/format/json.h"
#include "mesh/kinds/site.h"
#include "mesh/schema/expected_traffic.h"
#include "pki/crl.h"
#include "proxy/wire/retry_after.h"
#include "store/records/ledger.h"

#define NOW_MS 1700000000000ll

static void check_urls(struct str text)
{
    struct login_redirect redirect;
    struct err err;
    struct url u;

    if (url_parse(text, &u, &err) == 0)
        CHECK(u.scheme.n + u.host.n + u.port.n + u.target.n <= text.n);
    if (url_parse_request(text, &u, &err) == 0)
        CHECK(!str_has(u.host, '/') && !str_has(text, '\n'));
    if (identity_provider_parse_redirect(text, &redirect, &err) == 0)
        CHECK(str_starts_nocase(text, STR("http://")));
}

static void check_retry_after(struct str text, struct arena *a)
{
    struct http_head h;
    int64_t ms;

    http_head_init(&h, a, false);
    http_add(&h, STR("retry-after"), fuzz_until(&text, '\n'));
    http_add(&h, STR("date"), text);
    ms = retry_after_ms(&h, NOW_MS, 60000);
    CHECK(ms >= 0 && ms <= 60000);
}

/* What is accepted must be accepted again after it is written. */
static void check_saved_rows(struct str text, struct arena *a)
{
    struct incidents *all = incidents_new();
    struct ledger_audit row;
    struct node *root;
    struct buf saved;
    struct json_writer w = json_writer(&saved);
    struct err err;

    if (ledger_audit_parse(text, a, &row, &err) == 0)
        CHECK_INT(ledger_audit_parse(ledger_audit_format(&row, a), a, &row, &err), 0);
    buf_init(&saved, SIZE_MAX);
    if (json_read(text, a, &root, &err) == 0) {
        incidents_decode(all, root, NOW_MS);
        json_object(&w, NULL);
        incidents_encode(all, &w);
        json_end(&w);
        CHECK_INT(json_read(buf_str(&saved), a, &root, &err), 0);
    }
    buf_done(&saved);
    incidents_free(all);
}

/* Only weft's own chains are ever deleted. */
static void check_iptables_save(struct str text)
{
    struct xtables_state found;
    struct buf commands;

    buf_init(&commands, SIZE_MAX);
    xtables_parse(text, &found);
    xtables_remove(&found, true, true, &commands);
    for (struct str rest = buf_str(&commands); rest.n > 0;) {
        const struct str line = fuzz_until(&rest, '\n');

        CHECK(!str_starts(line, STR("-X")) || str_starts(line, STR("-X WEFT")));
    }
    xtables_state_done(&found);
    buf_done(&commands);
}

static void check_revocation_list(struct str text)
{
    struct err err = {0};
    struct crl *list = crl_parse(text, &err);

    if (!list || crl_review(list, NULL, NOW_MS, false, &err))
        CHECK(err.text[0]);
    crl_free(list);
}

/* The first line is a service, and the rest the annotation. */
static void check_site_ports(struct str text)
{
    const struct str fqdn = fuzz_until(&text, '\n');
    const uint16_t port = site_noted_port(text, fqdn);
    char digits[STR_UINT_MAX];
    size_t at;

    CHECK(port == 0 || (text.n > fqdn.n && str_find(text, str_of_uint(port, digits), &at)));
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const struct str text = {(const char *)data, size};
    struct context_roots roots;
    struct str unknown;
    struct arena a;

    arena_init(&a);
    check_urls(text);
    check_retry_after(text, &a);
    check_saved_rows(text, &a);
    check_iptables_save(text);
    check_revocation_list(text);
    check_site_ports(text);
    CHECK(!context_parse_roots(text, &roots) || size >= 64);
    CHECK(expected_parse(text, &unknown) < BIT(EXPECTED_KINDS));
    arena_done(&a);
    return 0;
}
