#include "cmd/common/host_verdict.h"

#include "mesh/base/text.h"

static const char *const reason_names[HOST_REASONS] = {
    [HOST_AWAY] = "away",
    [HOST_UNKNOWN] = "unknown",
    [HOST_AWAITED] = "awaited",
    [HOST_NEW] = "new",
    [HOST_BEHIND] = "behind",
    [HOST_REFUSES_REVISION] = "refuses-revision",
    [HOST_REFUSED_SERVICES] = "refused-services",
    [HOST_REFUSED_LABELS] = "refused-labels",
    [HOST_PROBLEMS] = "problems",
    [HOST_RIVAL] = "rival",
};

static bool is_new(const struct node *host, int64_t now_ms)
{
    int64_t joined_ms;

    return !node_first(host, "services") && time_parse(node_text(host, "joined"), &joined_ms) &&
           now_ms - joined_ms < HOST_NEW_MS;
}

/* Return the reasons of an active host. One that has all that its stale server has (`syncUnknown`)
 * lacks nothing that it could mend. */
static unsigned reasons_of(const struct node *host, int64_t now_ms)
{
    bool is_away = !node_is_true(host, "connected"), refuses = node_text(host, "refused").n > 0;
    bool lacks_revision =
        !is_away && !node_is_true(host, "inSync") && !node_is_true(host, "syncUnknown");
    const bool holds[HOST_REASONS] = {
        [HOST_AWAY] = is_away,
        [HOST_UNKNOWN] = is_away && node_is_true(host, "unknown"),
        [HOST_NEW] = is_away && is_new(host, now_ms),
        [HOST_BEHIND] = lacks_revision && !refuses,
        [HOST_REFUSES_REVISION] = lacks_revision && refuses,
        [HOST_REFUSED_SERVICES] = node_first(host, "refusedServices"),
        [HOST_REFUSED_LABELS] = node_first(host, "refusedLabels"),
        [HOST_PROBLEMS] = node_first(host, "problems") && !node_is_true(host, "restarting"),
        [HOST_RIVAL] = node_text(host, "rival").n > 0,
    };
    unsigned reasons = 0;

    for (size_t i = 0; i < HOST_REASONS; i++)
        reasons |= holds[i] ? BIT(i) : 0;
    if (reasons && node_is_true(host, "awaited"))
        reasons |= BIT(HOST_AWAITED);
    return reasons;
}

static struct str condition_of(unsigned reasons)
{
    if (reasons & BIT(HOST_UNKNOWN))
        return STR("unknown");
    if (reasons & BIT(HOST_AWAY))
        return reasons & BIT(HOST_AWAITED) ? STR("awaited") : STR("away");
    if ((reasons & ~BIT(HOST_AWAITED)) == BIT(HOST_BEHIND))
        return STR("behind");
    return reasons ? STR("problem") : STR("ok");
}

static struct host_verdict judge(const struct node *host, int64_t now_ms)
{
    const struct str state = node_text(host, "state");
    unsigned reasons;

    if (!str_eq(state, STR("active")))
        return (struct host_verdict){.condition = state, .is_well = true};
    if (node_is_true(host, "retired"))
        return (struct host_verdict){.condition = STR("retired"), .is_well = true};
    if (node_is_true(host, "shutDown"))
        return (struct host_verdict){.condition = STR("off"), .is_well = true};
    reasons = reasons_of(host, now_ms);
    return (struct host_verdict){condition_of(reasons), reasons == 0, reasons};
}

struct host_verdict host_verdict_of(const struct node *host)
{
    const struct node *sent = node_get(host, STR("verdict"));
    unsigned reasons = 0;

    for (const struct node *n = node_first(sent, "reasons"); n; n = n->next) {
        for (size_t i = 0; i < HOST_REASONS; i++)
            reasons |= str_eq(n->text, str_from(reason_names[i])) ? BIT(i) : 0;
    }
    return (struct host_verdict){node_text(sent, "condition"), node_is_true(sent, "well"), reasons};
}

static struct node *encode(const struct host_verdict *v, struct arena *a)
{
    struct node *verdict = node_new(a, NODE_MAP), *reasons = node_new(a, NODE_LIST);

    for (size_t i = 0; i < HOST_REASONS; i++) {
        if (v->reasons & BIT(i))
            node_append(reasons, node_string(a, str_from(reason_names[i])));
    }
    node_set(verdict, STR("well"), node_bool(a, v->is_well));
    node_set(verdict, STR("condition"), node_string(a, v->condition));
    node_set(verdict, STR("reasons"), reasons);
    return verdict;
}

void host_verdict_add(struct node *host, int64_t now_ms, struct arena *a)
{
    const struct host_verdict v = judge(host, now_ms);

    node_set(host, STR("verdict"), encode(&v, a));
}

bool host_refuses_only_ports(const struct node *host)
{
    return str_eq(node_text(host, "version"), STR("envoy")) && node_first(host, "takenPorts");
}
