/* The table of modules: the optional features, each in its folder cmd/modules/NAME.
 *
 * A row says in which layers a module takes part. For each of them it defines NAME_LAYER, such as
 * gossip_agent. The files beside this one make an array of each column, so that a test of one layer
 * does not link the others. Modules open in this order, and close in reverse.
 */
#pragma once

#define YES(each, type, part) each(type, part)
#define NO(each, type, part)

/* For MODULES(). The file of a column defines COLUMN, which picks its part of a row. */
#define DECLARE(type, part) extern const struct type part;
#define ADDRESS(type, part) &part,
#define DECLARATIONS(...)   COLUMN(DECLARE, __VA_ARGS__)
#define ADDRESSES(...)      COLUMN(ADDRESS, __VA_ARGS__)

/* clang-format off */
#define MODULES(ROW) \
    /*  name         agent server cli  documents proxy */ \
    ROW(gossip,      YES,  YES,   YES, NO,       NO) \
    ROW(console,     NO,   YES,   YES, NO,       NO) \
    ROW(kubernetes,  NO,   YES,   YES, NO,       NO) \
    ROW(grpc,        YES,  NO,    YES, NO,       NO) \
    ROW(workload,    YES,  YES,   YES, NO,       NO) \
    ROW(acme,        NO,   YES,   NO,  NO,       NO) \
    ROW(traffic,     NO,   YES,   YES, NO,       NO) \
    ROW(notify,      NO,   YES,   YES, NO,       NO) \
    ROW(deploy,      YES,  YES,   YES, NO,       NO) \
    ROW(rollout,     NO,   YES,   YES, YES,      NO) \
    ROW(sites,       YES,  YES,   YES, NO,       NO) \
    ROW(docker,      YES,  NO,    YES, NO,       NO) \
    ROW(consul,      YES,  NO,    YES, NO,       NO) \
    ROW(providers,   NO,   YES,   YES, YES,      NO) \
    ROW(envoy,       NO,   YES,   YES, NO,       NO) \
    ROW(gateway_api, NO,   YES,   YES, YES,      NO) \
    ROW(extensions,  NO,   NO,    YES, YES,      YES)
/* clang-format on */
