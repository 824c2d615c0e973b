#include "mesh/snapshot/endpoint_rule.h"

#include "mesh/format/members.h"
#include "mesh/schema/model.h"
#include "mesh/snapshot/snapshot_print.h"

static const struct member share_rows[] = {
    MEMBER("within", struct locality_share, within),
    MEMBER("share", struct locality_share, share),
};
static const struct shape share_shape = SHAPE(share_rows);

static const struct member label_rows[] = {
    MEMBER("key", struct label, key),
    MEMBER("value", struct label, value),
};
static const struct shape label_shape = SHAPE(label_rows);

static const char *const locality_uses[] = {[LOCALITY_IGNORED] = "ignored",
                                            [LOCALITY_SHARES] = "shares",
                                            [LOCALITY_PRIORITIES] = "priorities"};
static const char *const rings[] = {
    [RING_NONE] = "none", [RING_POINTS] = "points", [RING_MAGLEV] = "maglev"};

static const struct member locality_rows[] = {
    NAMED("use", struct locality_rule, use, locality_uses),
    MEMBER("caller", struct locality_rule, caller),
    LIST("shares", struct locality_rule, shares, share_count, AS_OBJECT, .of = &share_shape,
         .is_optional = true),
    LIST("labels", struct locality_rule, labels, label_count, AS_OBJECT, .of = &label_shape,
         .is_optional = true),
    MEMBER("byDistance", struct locality_rule, by_distance, .is_optional = true),
    MEMBER("hasFailover", struct locality_rule, has_failover, .is_optional = true),
    MEMBER("failoverTo", struct locality_rule, failover_to, .is_optional = true),
};
static const struct shape locality_shape = SHAPE(locality_rows);

static const struct member rule_rows[] = {
    MEMBER("service", struct endpoint_rule, service),
    MEMBER("port", struct endpoint_rule, port),
    MEMBER("targetPort", struct endpoint_rule, target_port),
    LIST("subset", struct endpoint_rule, subset, subset_count, AS_OBJECT, .of = &label_shape,
         .is_optional = true),
    MEMBER("hostId", struct endpoint_rule, host_id),
    MEMBER("minHealthPercent", struct endpoint_rule, min_health_percent, .is_optional = true),
    OBJECT("locality", struct endpoint_rule, locality, locality_shape),
    NAMED("ring", struct endpoint_rule, ring_kind, rings),
    MEMBER("ringSize", struct endpoint_rule, ring_size),
    MEMBER("warmupMs", struct endpoint_rule, warmup.for_ms),
    MEMBER("warmupLeast", struct endpoint_rule, warmup.least),
    MEMBER("warmupAggression", struct endpoint_rule, warmup.aggression),
    MEMBER("passed", struct endpoint_rule, is_passed, .is_optional = true),
};
const struct shape endpoint_rule_shape = SHAPE(rule_rows);
