/* What the files xtables_text*.c share. Each function appends rules, or returns a part of one. */
#pragma once

#include "cmd/agent/capture/backend.h"
#include "cmd/agent/capture/xtables_text.h"

/* "0x1000/0x3000": a value under the mask, to be matched or set. */
struct masked {
    char text[24];
};

#define HERE(p)   xt_masked(p, (p)->marks.here).text
#define OWN(p)    xt_masked(p, (p)->marks.own).text
#define CALLER(p) xt_masked(p, (p)->marks.caller).text
#define NONE(p)   xt_masked(p, 0).text

/* ---- xtables_text_parts.c ---- */

struct masked xt_masked(const struct capture_plan *p, uint32_t value);
unsigned xt_host_bits(uint8_t family);
void xt_add_ports(struct buf *b, const struct capture_plan *p, unsigned accesses,
                  const char *before, const char *after);

/* ---- xtables_text_outbound.c ---- */

void xt_add_services(const struct capture_plan *p, uint8_t family, struct buf *chains,
                     struct buf *tree, struct buf *rules);
void xt_add_heartbeat(struct buf *b, const struct capture_plan *p, uint8_t family);
void xt_add_zone(struct buf *b, const struct capture_plan *p, uint8_t family);
void xt_add_untracked(struct buf *b, const struct capture_plan *p);
void xt_add_tracking(struct buf *b, const struct capture_plan *p, uint8_t family);
void xt_add_answers(struct buf *b, const struct capture_plan *p, const char *chain);
void xt_add_names(struct buf *b, const struct capture_plan *p, uint8_t family);
void xt_add_queries(struct buf *b, const struct capture_plan *p, uint8_t family, const char *chain,
                    const char *protocol, const char *rest);
void xt_add_bypasses(struct buf *b, const struct capture_plan *p, uint8_t family);
void xt_add_all(struct buf *b, const struct capture_plan *p, uint8_t family, const char *chain,
                bool has_users);
void xt_add_users(const struct capture_plan *p, struct buf *chains, struct buf *rules);
void xt_add_mark(struct buf *b, const struct capture_plan *p);
void xt_begin_rule_to(struct buf *b, const char *chain, const struct addr *to);
void xt_add_calls_to_containers(struct buf *b, const struct capture_plan *p, uint8_t family,
                                const char *chain, const char *rest);
void xt_add_select(struct buf *b, const struct capture_plan *p, uint8_t family);
void xt_add_containers(struct buf *b, const struct capture_plan *p, uint8_t family);

/* ---- xtables_text_containers.c ---- */

bool xt_has_bridges(const struct capture_plan *p);
void xt_copy_again(struct buf *b, const struct capture_plan *p, uint8_t family);
void xt_add_from_containers(struct buf *b, const struct capture_plan *p, uint8_t family);
void xt_add_first_packets(struct buf *b, const struct capture_plan *p, uint8_t family);

/* ---- xtables_text_inbound.c ---- */

void xt_add_queue(struct buf *b, const struct capture_plan *p, uint8_t family);
void xt_add_tproxy(struct buf *b, const struct capture_plan *p, uint8_t family);
void xt_add_nat(struct buf *b, const struct capture_plan *p, uint8_t family);

/* ---- xtables_text_guard.c ---- */

void xt_add_guard(struct buf *b, const struct capture_plan *p, uint8_t family);
