/* The stored history of the traffic: what is accepted can be summed, judged and stored again. */
#include <stdlib.h>

#include "cmd/modules/traffic/server/history/counts.h"
#include "cmd/modules/traffic/server/history/edges.h"
#include "cmd/modules/traffic/server/incidents/judgement.h"

#define NOW_MS 1700000060000ll

static void judge(struct history *h)
{
    struct instance_changes changes;
    struct roster roster;
    const struct judgement j = {
        .history = h, .roster = &roster, .changes = &changes, .incidents = incidents_new()};

    instance_changes_init(&changes);
    roster_init(&roster);
    roster_add_instance(&roster, roster_add_host(&roster, (struct roster_host){.name = STR("h")}),
                        (struct roster_instance){.service = {PARTY_GATEWAY, STR("a"), STR("g")}});
    judgement_run(&j, NOW_MS);
    incidents_free(j.incidents);
    instance_changes_done(&changes);
    roster_done(&roster);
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
    judge(h);
    json_object(&w, NULL);
    (void)counts_write(&q, h, &w);
    json_array(&w, "edges");
    (void)edges_write(h, &(struct edges_filter){.with_history = true}, &w);
    buf_done(&text);
    history_free(again);
    history_free(h);
    return 0;
}
