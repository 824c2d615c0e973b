/* What an ACME authority or a name server replies: the same bytes are a response to a dynamic
 * update, a value of Retry-After, a problem document and renewal information. */
#include <stdint.h>
#include <stdlib.h>

#include "cmd/modules/acme/server/acme_reply.h"
#include "cmd/modules/acme/server/dns_update.h"
#include "mesh/format/json.h"
#include "proxy/wire/http.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void expect(bool ok)
{
    if (!ok)
        abort();
}

static void read_document(struct str text, struct arena *a)
{
    struct node *n;
    struct err err;
    int64_t at_ms;

    if (json_read(text, a, &n, &err))
        return;
    expect(!str_has(acme_problem_text(n, text, a), '\n'));
    (void)acme_problem_about(n, STR("a.test"));
    if (acme_renewal_time(n, text, &at_ms))
        expect(at_ms < INT64_MAX);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const struct dns_update update = {.key_name = STR("weft"), .secret = STR("x"), .id = 0x6162};
    const struct str text = {(const char *)data, size};
    struct http_head head;
    struct arena a;
    struct err err;
    int64_t ms;

    arena_init(&a);
    expect(dns_update_check(&update, text, &err) != 0); /* nobody guesses the signature */
    http_head_init(&head, &a, false);
    http_add(&head, STR("retry-after"), text);
    ms = acme_retry_after_ms(&head, 0);
    expect(ms >= 0 && ms <= ACME_WAIT_MAX_MS);
    read_document(text, &a);
    arena_done(&a);
    return 0;
}
