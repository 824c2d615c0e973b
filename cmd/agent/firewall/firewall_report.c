#include "cmd/agent/firewall/firewall_report.h"

#include "cmd/agent/capture/bridges.h"
#include "cmd/agent/config/settings.h"
#include "cmd/agent/ruleset/firewall.h"
#include "mesh/base/limits.h"
#include "mesh/os/problems.h"
#include "mesh/schema/container_port.h"

void firewall_report_init(struct firewall_report *r, struct ruleset *rules,
                          const struct agent_settings *s, const struct firewall_callers *callers,
                          const struct bridges *bridges)
{
    *r = (struct firewall_report){.settings = s,
                                  .bridges = bridges,
                                  .rules = rules ? rules : ruleset_new(STR_NONE),
                                  .callers = *callers};
    r->has_docker_rules = firewall_has_conditions(ruleset_text(r->rules), STR("DOCKER-USER"));
    firewall_callers_on_bridges(callers, bridges, &r->bridged);
}

void firewall_report_done(struct firewall_report *r)
{
    ruleset_free(r->rules);
}

/* Returns the code for a refusal. That of some callers may be intended, and is only a note. */
static enum problem_code code_of(const struct firewall_answer *a)
{
    return a->is_closed || a->refuses_members ? PROBLEM_CONTAINER_PORT_CLOSED : PROBLEM_NOTE;
}

bool firewall_report_labelled(const struct firewall_report *r, uint16_t port, struct problems *out)
{
    const uint16_t last = CONTAINER_PORT_FIRST + LIMIT_SERVICES_PER_HOST - 1;
    struct firewall_answer a =
        firewall_judge_inbound(r->rules, &r->callers, &(struct firewall_call){.port = port});
    struct buf advice;

    if (a.verdict != RULESET_REFUSES || a.admits_some)
        return false;
    buf_init(&advice, PROBLEM_TEXT_MAX);
    firewall_advise(&a, CONTAINER_PORT_FIRST, last, &advice);
    problems_add(out, code_of(&a),
                 "%s does not admit %s to the TCP ports %u to %u, at which other hosts call the "
                 "services of containers: %.*s",
                 a.cause, a.caller, CONTAINER_PORT_FIRST, last, STR_ARG(buf_str(&advice)));
    buf_done(&advice);
    return true;
}

void firewall_report_published(const struct firewall_report *r, uint16_t port, struct problems *out)
{
    struct firewall_answer a =
        firewall_judge_inbound(r->rules, &r->callers, &(struct firewall_call){.port = port});

    if (!r->settings->firewall_checks && r->has_docker_rules)
        problems_add(out, PROBLEM_FIREWALL_BYPASSED,
                     "with capture by iptables, the rules of DOCKER-USER do not apply to the "
                     "published port %u: " FIREWALL_CHECKS_REMEDY,
                     port);
    else if (a.verdict == RULESET_REFUSES && !a.admits_some)
        problems_add(out, code_of(&a),
                     "with capture by iptables, %s judges the published port %u, and does not "
                     "admit %s: allow its callers, or use capture = nftables in agent.ini",
                     a.cause, port, a.caller);
    else
        problems_note(out, "with capture by iptables, INPUT must admit the published port %u",
                      port);
}

/* Adds a problem if the translation changes the verdict on this caller, and returns true. */
static bool report_changed_verdict(const struct firewall_report *r,
                                   const struct rule_packet *caller, uint16_t port,
                                   struct problems *out)
{
    const struct firewall_callers one = {.packets = {*caller}, .count = 1};
    const struct firewall_call plain = {.port = port};
    const struct firewall_call translated = {port, .translated_port = r->settings->inbound.port};
    const enum ruleset_verdict was = firewall_judge_caller(r->rules, caller, &plain);
    const enum ruleset_verdict is = firewall_judge_caller(r->rules, caller, &translated);
    struct firewall_answer a;

    if (was == RULESET_REFUSES && is == RULESET_ADMITS && !r->settings->firewall_checks) {
        a = firewall_judge_inbound(r->rules, &one, &plain);
        problems_add(out, PROBLEM_FIREWALL_BYPASSED,
                     "with capture by iptables, calls from %s to port %u pass %s, which does not "
                     "admit that port: " FIREWALL_CHECKS_REMEDY,
                     caller->in.name, port, a.cause);
        return true;
    }
    if (was != RULESET_ADMITS || is != RULESET_REFUSES)
        return false;
    a = firewall_judge_inbound(r->rules, &one, &translated);
    problems_add(out, PROBLEM_CONTAINER_PORT_CLOSED,
                 "with capture by iptables, calls from %s to port %u arrive at port %u, which %s "
                 "does not admit: allow that port from bridges, or use capture = nftables in "
                 "agent.ini",
                 caller->in.name, port, translated.translated_port, a.cause);
    return true;
}

void firewall_report_bridged(const struct firewall_report *r, uint16_t port, struct problems *out)
{
    assert(r->bridges->count > 0);
    for (size_t i = 0; i < r->bridged.count; i++) {
        if (report_changed_verdict(r, &r->bridged.packets[i], port, out))
            return;
    }
    problems_note(out,
                  "with capture by iptables, calls from %s%s to registered ports arrive at "
                  "port %u, so a firewall must admit that port from bridges",
                  r->bridges->names[0], r->bridges->count > 1 ? " and other bridges" : "",
                  r->settings->inbound.port);
}
