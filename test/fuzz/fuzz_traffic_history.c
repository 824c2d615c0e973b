/* The stored history of the traffic: what is accepted can be summed, judged and stored again. */
#include <stdlib.h>

#include "cmd/server/traffic/counts.h"
#include "cmd/server/traffic/findings.h"

#define NOW_MS 1700000060000ll

static void ignore(void *arg, const struct traffic_finding *f)
{
    (void)arg;
    (void)f;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);
int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const struct counts_query q = {.range = {.last_ms = HISTORY_MS, .to_ms = INT64_MAX},
                                   .by = BIT(BY_CALLER) | BIT(BY_INSTANCE),
                                   .step_ms = 1,
                                   .limit = 2};
    struct history *h = history_decode((struct str){(const char *)data, size}, NOW_MS), *again;
    struct buf text;
    struct json_writer w = json_writer(&text);

    if (!h)
        return 0;
    buf_init(&text, SIZE_MAX);
    history_encode(h, &text);
    again = history_decode(buf_str(&text), NOW_MS);
    if (!again || again->step_count != h->step_count)
        abort();
    history_age(h);
    findings_judge(h, NULL, NOW_MS, ignore, NULL);
    json_object(&w, NULL);
    (void)counts_write(&q, h, &w);
    buf_done(&text);
    history_free(again);
    history_free(h);
    return 0;
}
