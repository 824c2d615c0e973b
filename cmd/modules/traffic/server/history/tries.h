/* How the tries at each instance have ended in the last minutes, by their age. This is the part of
 * the history that tells whether an instance is failing. It has only services with a failure.
 *
 * Some tries say nothing about the instance, and are left out: those that were refused or got a
 * 4xx other than 429, that ran into a limit of the caller, or whose client left.
 *
 * Ownership: valid until the history changes.
 * Units:     *_ms are of the wall clock. An age counts steps of the history; the current one is 0.
 */
#pragma once

#include "cmd/modules/traffic/server/history/history.h"

#define TRIES_MS   600000
#define TRIES_AGES (TRIES_MS / HISTORY_STEP_MS)

struct try_counts {
    uint32_t served, failed;
    uint32_t deflected; /* the try failed and was repeated, or it got 429 */
};

struct try_ages {
    struct try_counts up_to[TRIES_AGES]; /* the sum of the steps of at most that age */
};

/* The tries of one key of the history. */
struct key_tries {
    const struct call_name *name;
    struct try_ages ages;
    struct key_tries *next;
};

struct instance_tries {
    struct str name;
    struct key_tries *keys; /* as the callers report them */
    struct try_ages seen;   /* their sum */
    struct try_ages own;    /* the failures that the instance's own agent reports */
};

struct service_tries {
    struct party party;
    struct map instances; /* name -> struct instance_tries */
    bool lacks_details;   /* the history is full, and has tries without their host and instance */
};

struct tries {
    struct arena arena;
    struct map services; /* -> struct service_tries */
    int64_t now_ms;
};

void tries_init(struct tries *t, const struct history *h);
void tries_done(struct tries *t);

const struct service_tries *tries_of(const struct tries *t, struct str ns,
                                     struct str name); /* or NULL */
/* Return the age of the oldest step that begins at `from_ms` or later, or -1 if there is none. */
int tries_age_from(const struct tries *t, int64_t from_ms);
/* Return the counts up to that age. They are 0 for a negative one, and if `ages` is NULL. */
struct try_counts tries_up_to(const struct try_ages *ages, int age);
