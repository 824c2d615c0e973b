#include "proxy/upstream/health/role_loss.h"

#include "proxy/wire/io.h"
#include "test/unit/fixtures/proxy_world.h"

#define NOW_MS 100000

enum evidence { NONE, SERVERS_MISS_IT, LATE_DIAL, FAILED_PROBE, RESPONDS_AGAIN, DEMOTED };

static enum role_verdict judge(enum evidence evidence, size_t instances, bool has_roles)
{
    const struct io io = {.watch.fd = -1};
    enum role_verdict verdict;
    struct endpoint_block *b;
    struct choices w;

    choices_init(&w, instances);
    b = w.v->blocks[0];
    if (instances > 1)
        w.v->set->endpoints[1].addr.ip[3] = ++w.v->blocks[1]->addr.ip[3]; /* another host */
    w.v->set->has_roles = has_roles;
    w.v->set->endpoints[0].is_last_resort = evidence == SERVERS_MISS_IT;
    w.v->set->demoted = &b->addr;
    w.v->set->demoted_count = evidence == DEMOTED;
    if (evidence >= LATE_DIAL && evidence <= RESPONDS_AGAIN)
        unreachable_mark(&w.table, b, NOW_MS);
    if (evidence >= FAILED_PROBE && evidence <= RESPONDS_AGAIN)
        unreachable_confirm(&w.table, b, NOW_MS);
    if (evidence == RESPONDS_AGAIN)
        unreachable_clear(&w.table, b, NOW_MS);
    verdict = role_loss_judge(w.v, &b->addr, &io, NOW_MS);
    choices_done(&w);
    return verdict;
}

TEST(a_connection_ends_with_the_role_or_when_its_lost_host_has_a_successor)
{
    static const enum role_verdict with_other[] = {
        [NONE] = ROLE_KEPT,         [SERVERS_MISS_IT] = ROLE_KEPT, [LATE_DIAL] = ROLE_IN_DOUBT,
        [FAILED_PROBE] = ROLE_LOST, [RESPONDS_AGAIN] = ROLE_KEPT,  [DEMOTED] = ROLE_LOST};

    for (enum evidence e = NONE; e <= DEMOTED; e++) {
        CHECK_INT(judge(e, 2, true), with_other[e]);
        CHECK_INT(judge(e, 1, true), e == DEMOTED ? ROLE_LOST : ROLE_KEPT);
        CHECK_INT(judge(e, 2, false), ROLE_KEPT);
    }
}
