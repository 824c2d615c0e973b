#include "cmd/agent/host/host_plan.h"

#include "test/test.h"

static bool has_steps(struct host_plan p)
{
    return p.reloads_folder || p.compiles || p.registers || p.repairs_capture ||
           p.updates_capture || p.tests_capture;
}

TEST(every_change_has_a_step_and_no_change_has_none)
{
    for (unsigned facts = 0; facts < 2 * FACT_FIREWALL_USERS; facts++) {
        const struct host_plan p = host_plan(facts, false);

        CHECK(has_steps(p) == (facts != 0));
        CHECK(!p.registers || p.compiles);
        CHECK(!p.reloads_folder && !host_plan(facts, true).registers);
        if (facts & FACT_LISTENERS)
            CHECK(p.updates_capture != (p.compiles || p.repairs_capture));
        if (facts & FACT_OWN_RULES)
            CHECK(p.repairs_capture && p.tests_capture);
    }
}

TEST(a_host_that_waits_for_anything_is_not_settled)
{
    for (unsigned waits = 1; waits < BIT(HOST_WAITS); waits++)
        CHECK(host_waits_reduce(waits) != 0);
    for (unsigned i = 0; i < HOST_WAITS; i++)
        CHECK(host_wait_kinds[i].code && host_wait_kinds[i].text);
}

TEST(without_a_server_only_local_work_is_awaited)
{
    const unsigned kept = BIT(WAIT_NO_SERVER) | BIT(WAIT_CAPTURE) | BIT(WAIT_SAVE);

    CHECK_INT(host_waits_reduce(kept | BIT(WAIT_CALLERS) | BIT(WAIT_CONFIGURATION)), kept);
}
