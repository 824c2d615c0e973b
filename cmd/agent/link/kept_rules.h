/* The rules that an agent keeps while the server holds back its own (docs/development/protocol.md).
 *
 * The server's view is then only an offer. Its documents may be older, and so may all that follows
 * from them, such as the endpoints of a ServiceEntry. The agent takes only instances that hosts
 * have registered, so that callers still follow health, drains and deploys.
 *
 * Threads: the control thread.
 */
#pragma once

#include "mesh/catalog/sync.h"
#include "mesh/format/json_writer.h"

/* Put into `out`, which has the agent's resources, what it may take of `offered`. `is_early`: other
 * hosts may not have reached the server yet. Returns true if something was left for that reason. */
bool kept_rules_take_instances(const struct resources *offered, bool is_early,
                               struct resources *out);
/* Write the `items` of the message `kept`. Returns a digest of both sides of the differences. */
uint64_t kept_rules_write(const struct resources *kept, const struct resources *offered,
                          struct json_writer *w);
