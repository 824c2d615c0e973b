/* What is wrong in this process, for `weft status`, `weft doctor` and the metric of problems.
 *
 * A problem needs an operator, and makes `weft status` exit with 1. It has a stable code, from
 * problem_codes.def, and a sentence that ends with the remedy. A note is for information.
 *
 * Flow:      work in the background raises a problem when it fails and clears it when it succeeds.
 *            A condition that can be read from the state at any time is added to the list instead,
 *            by whoever collects it: host_problems.c in the agent, server_problems.c in the server.
 * Ownership: a raised problem belongs to its slot, a pointer that starts as NULL. The owner clears
 *            the slot before it goes away.
 * Threads:   any, but one thread at a time for each slot and each list.
 * Limits:    PROBLEMS_MAX, PROBLEM_TEXT_MAX.
 */
#pragma once

#include "mesh/base/str.h"

/* Limit (Telemetry): Problems of a host or a server, and likewise its notes.
 * If exceeded: Further ones are listed only if their code is new. */
#define PROBLEMS_MAX 50u
/* Limit (Telemetry): Size of the text of a problem. If exceeded: It is cut. */
#define PROBLEM_TEXT_MAX  4096u
#define PROBLEM_RECENT_MS 60000  /* for problem_raise_on() */
#define PROBLEM_HOLD_MS   300000 /* the usual time for problem_raise_for() */

enum problem_code {
    PROBLEM_NOTE, /* a note without a code */
    /* Notes that a client has to recognize. They are added and raised like problems. */
    PROBLEM_NOTE_SETTINGS, /* "settings": agent.ini or services.d may not say what was meant */
    PROBLEM_NOTE_CONSUL,   /* "consul-needed": a client has needed the previous Consul */
    PROBLEM_NOTE_KILLED,   /* "killed": an earlier process has ended abruptly (crash_record.h) */
    PROBLEM_NOTE_DRAIN,    /* "drain": weft undrain ends it */
    PROBLEM_NOTE_LAST = PROBLEM_NOTE_DRAIN,
#define PROBLEM(name, code, meaning) PROBLEM_##name,
#include "mesh/os/problem_codes.def"
#undef PROBLEM
};

/* The code as status and metrics show it; empty for PROBLEM_NOTE. */
struct str problem_code_name(enum problem_code code);
/* Does a problem with this code mean that callers can reach a port past its policies? */
bool problem_leaves_port_open(struct str code);

struct problem;

/* Raise a problem, or replace the one in the slot. */
void problem_raise(struct problem **slot, enum problem_code code, const char *fmt, ...)
    PRINTF_LIKE(3, 4);
void problem_raise_note(struct problem **slot, const char *fmt, ...) PRINTF_LIKE(2, 3);
/* It takes no lock if the slot is empty. */
void problem_clear(struct problem **slot);

/* Raise a problem that no success ends, such as a loss of records. It goes away `hold_ms` after the
 * last call with this code, whose sentence it has. */
void problem_raise_for(int64_t hold_ms, enum problem_code code, const char *fmt, ...)
    PRINTF_LIKE(3, 4);

/* For work that has no lasting owner, or one in each thread: raise the problem `code` of `subject`,
 * or with PROBLEM_NOTE a note. It ends with problem_clear_on() in any thread, or
 * PROBLEM_RECENT_MS after the last failure. */
void problem_raise_on(struct str subject, enum problem_code code, const char *fmt, ...)
    PRINTF_LIKE(3, 4);
/* The same for as long as the process runs. The subjects must be few. */
void problem_keep_on(struct str subject, enum problem_code code, const char *fmt, ...)
    PRINTF_LIKE(3, 4);
void problem_clear_on(struct str subject, enum problem_code code);

/* How often a problem or a note has begun or ended, which is news (news.h). It takes no lock. */
unsigned problems_changes(void);

struct problem_list {
    struct str items[PROBLEMS_MAX]; /* owned */
    struct str codes[PROBLEMS_MAX]; /* empty for most notes */
    size_t count;
};

/* The problems and notes of one moment. It starts zeroed, and has no sentence twice. */
struct problems {
    struct problem_list problems, notes;
};

void problems_add(struct problems *p, enum problem_code code, const char *fmt, ...)
    PRINTF_LIKE(3, 4);
void problems_note(struct problems *p, const char *fmt, ...) PRINTF_LIKE(2, 3);
/* Add a problem that another process has reported, whose code this release may not know. `code`
 * must live as long as `p`. */
void problems_add_reported(struct problems *p, struct str code, struct str text);
/* Add the problems and notes of `from`. */
void problems_add_all(struct problems *p, const struct problems *from);
/* Add everything that is raised in this process, the oldest first. */
void problems_add_raised(struct problems *p);
void problems_done(struct problems *p);

struct buf;
/* Append the gauge weft_problems, which has the number of problems for each code. */
void problems_metric(const struct problems *p, struct buf *out);
