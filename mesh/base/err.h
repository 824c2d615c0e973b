/* Errors for code that talks to people: configuration, API, start-up, PKI.
 *
 * The function that fails says what is wrong and what would be right; each caller that
 * knows more puts its context in front, so the operator reads one sentence from the
 * outside in:
 *
 *     web.yaml:12: routes[3].path: must start with '/'
 *
 * Convention: int f(..., struct err *err) returns 0, or -1 with *err filled in.
 * `err` comes last, is never NULL, and is untouched on success.
 * Ownership: owns nothing; safe to copy; no thread rules.
 */
#pragma once

#include "mesh/base/base.h"

#define ERR_TEXT_MAX 1024 /* bytes with the NUL; longer text is cut, never an error */

enum err_code {
    ERR_NONE,
    ERR_INVALID,     /* the input is wrong; retrying cannot help (API: 400 or 422) */
    ERR_MISSING,     /* it is not there (404) */
    ERR_CONFLICT,    /* somebody else got there first (409 or 412) */
    ERR_DENIED,      /* not allowed (403) */
    ERR_IO,          /* the outside world failed; retrying may help (503) */
    ERR_LIMIT,       /* a limit in limits.h was reached (413 or 429) */
    ERR_FULL,        /* no room on the disk (507) */
    ERR_UNSUPPORTED, /* understood, but not built (422) */
    ERR_UNKNOWN,     /* a write was sent and not answered: it may still take effect (504) */
    ERR_NOT_WRITER,  /* another server makes the changes, or none yet; nothing was changed (503) */
};

/* What a caller has to tell apart within a code, so that it need not read the text. */
enum err_cause {
    CAUSE_NONE,
    CAUSE_NOT_COPIED,       /* etcd has the change, and only this server's copy lacks it */
    CAUSE_NOT_LISTED,       /* the called server does not know the calling one */
    CAUSE_CERTIFICATE_TIME, /* a certificate is, or may be, outside its time of validity */
    CAUSE_NO_ROOT_KEY,      /* the key of the mesh's root is not on this server */
    CAUSE_TOKEN_SPENT,      /* an identity provider's token was used before */
    CAUSE_BAD_HOST_NAME,    /* the name that a host asks for is malformed */
};

struct err {
    enum err_code code;
    enum err_cause cause; /* err_set and err_errno reset it */
    char text[ERR_TEXT_MAX];
};

/* Fill *err. Returns -1, so that callers can write: return err_set(...). */
int err_set(struct err *err, enum err_code code, const char *fmt, ...) PRINTF_LIKE(3, 4);

/* Like err_set, with ": " and the text of errno behind the message. errno is read first. */
int err_errno(struct err *err, enum err_code code, const char *fmt, ...) PRINTF_LIKE(3, 4);

/* Put "context: " in front of the text already there. Returns -1. */
int err_wrap(struct err *err, const char *fmt, ...) PRINTF_LIKE(2, 3);

/* Add the cause to an error that is set. Returns -1. */
int err_because(struct err *err, enum err_cause cause);
/* As the API and other servers name it; empty for CAUSE_NONE, which an unknown name gives too. */
const char *err_cause_name(enum err_cause cause);
enum err_cause err_cause_named(const char *name, size_t size);

/* clang's analyzer looks at one file at a time: without this it follows failures that return 0. */
#ifdef __clang_analyzer__
#define err_set(...)   ((err_set)(__VA_ARGS__), -1)
#define err_errno(...) ((err_errno)(__VA_ARGS__), -1)
#define err_wrap(...)  ((err_wrap)(__VA_ARGS__), -1)
#define err_because(...) ((err_because)(__VA_ARGS__), -1)
#endif
