/* Keeps people from calling as the default service of this host (proxy/worker/people.h), unless
 * that has default_caller = true. It tells the proxy where the service's programs listen, and saves
 * their accounts and units, so that a program may call before it listens, also after a reboot.
 *
 * Flow:      agent_commit.c passes each new snapshot; the loop polls every few seconds.
 * Storage:   programs.json in the state folder.
 * Ownership: the agent owns it. It needs the proxy.
 * Threads:   the control thread.
 * Limits:    PROGRAMS_USERS_MAX.
 */
#pragma once

#include "cmd/agent/state/state.h"

#define PROGRAMS_USERS_MAX 256u /* that capture names in a SYN; further ones are looked up */

struct programs;

struct programs *programs_new(struct agent_state *a);
void programs_free(struct programs *p); /* NULL is fine */

/* Complete a snapshot that has just been compiled from `c`. Returns -1 with findings. */
int programs_follow(struct programs *p, struct snapshot *s, const struct catalog *c,
                    struct findings *f) MUST_USE;
/* A person has called. Returns true if the snapshot has to be compiled again. */
bool programs_expect_people(struct programs *p);
/* Returns true if the result of programs_add_users() may have changed. */
bool programs_poll(struct programs *p);
/* Append the accounts that are known to be no person's to `users`, unless it has them. Returns the
 * new count, which is higher by at most PROGRAMS_USERS_MAX. */
size_t programs_add_users(const struct programs *p, uint32_t *users, size_t count);
uint32_t programs_first_person(const struct programs *p); /* 0: people are not set apart */
