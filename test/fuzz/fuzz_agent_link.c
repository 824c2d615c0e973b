/* What a server sends to an agent. The steps are those of agent.h, and:
 *
 *     raw BYTES   bytes of the session, without a frame
 *     close       the server closes the session
 *     restart     the agent ends, and starts from what it has saved
 *
 * Within an epoch the revision never goes back, unless a server has said `agreed`. The agent always
 * starts again, and then has the resources that it had.
 */
#include "test/fuzz/isolation.h"

#include "test/fuzz/agent.h"

#define STARTS_MAX 3

static bool is_restarting, may_have_agreed;
static char saved_sum[RESOURCE_SUM_HEX];

static void find_held_sum(char out[RESOURCE_SUM_HEX])
{
    struct resource_sum sum = {0};

    resource_sum_add_all(&sum, &host.state->held);
    resource_sum_print(&sum, out);
}

static void take_step(struct str step)
{
    const struct str epoch = arena_str(&host.steps.arena, str_from(host.state->epoch));
    const uint64_t revision = host.state->revision;

    /* Escapes and the patterns of steps may spell it too. */
    may_have_agreed |= str_contains(step, "agreed") || str_contains(step, "\\u") ||
                       str_contains(step, "<<") || str_starts(step, STR("raw"));
    if (step_is(&step, "raw")) {
        remote_send(&host.session, step);
        host_pass(1);
    } else if (step_is(&step, "close")) {
        remote_close(&host.session);
        host_pass(1);
    } else {
        host_step(step);
    }
    CHECK(may_have_agreed || host.state->revision >= revision ||
          !str_eq(epoch, str_from(host.state->epoch)));
}

static void play(void)
{
    char sum[RESOURCE_SUM_HEX];
    struct str step;

    find_held_sum(sum);
    if (is_restarting)
        CHECK_TEXT(sum, saved_sum);
    else
        CHECK(remote_is_up(&host.session));
    is_restarting = false;
    while (!is_restarting && host_next_step(&step)) {
        is_restarting = step_is(&step, "restart");
        if (!is_restarting)
            take_step(step);
    }
    find_held_sum(saved_sum);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    host_open(data, size);
    is_restarting = may_have_agreed = false;
    for (int i = 0; i == 0 || (is_restarting && i < STARTS_MAX); i++)
        CHECK_INT(host_run(play), EXIT_DONE);
    host_close();
    return 0;
}
