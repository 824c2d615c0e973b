/* Frees space in an etcd that weft runs. etcd compacts its history by itself every few minutes;
 * this compacts at once when the quota is near, defragments one member at a time, and ends the
 * alarm of a full quota when there is room again.
 *
 * Threads: the loop given.
 */
#pragma once

struct etcd_settings;
struct etcd_upkeep;
struct loop;
struct member_checks;

struct etcd_upkeep *etcd_upkeep_new(struct loop *l);
void etcd_upkeep_free(struct etcd_upkeep *u);
/* After a round of checks: start one call if one is needed. Only one server may do so. */
void etcd_upkeep_step(struct etcd_upkeep *u, const struct etcd_settings *s,
                      struct member_checks *checks);
