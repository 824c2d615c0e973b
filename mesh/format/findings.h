/* Problems found in documents: every one, not the first. Each says where (file, line, column,
 * document, JSON pointer), what is wrong and what would be right.
 *
 * Ownership: texts live in the arena given at init; the list borrows nothing else.
 * Unsafe:    a finding that means "access is wider than the user wrote" cannot be ignored. It is
 *            an error in a list that refuses such findings, as those of new input do. In others it
 *            is a warning, so that what an earlier release has stored still loads.
 * Codes: WEFTnnnn: 10xx parse, 12xx schema, 13xx references,
 *        14xx conflicts, 15xx unsupported here, 16xx not supported yet; warnings: 20xx of one
 *        document, 21xx of its references, 22xx of conflicts.
 */
#pragma once

#include "mesh/base/arena.h"
#include "mesh/base/buf.h"
#include "mesh/base/err.h"

/* SEVERITY_UNSAFE is only for adding a finding, which then has one of the other two. */
enum severity { SEVERITY_ERROR, SEVERITY_WARNING, SEVERITY_UNSAFE };

enum finding_code {
    FIND_PARSE = 1001,       /* the text is not YAML, JSON or INI */
    FIND_LIMIT = 1002,       /* too deep, too large, too many */
    FIND_DUPLICATE_KEY = 1003,
    FIND_ENVELOPE = 1201,    /* apiVersion, kind, metadata */
    FIND_TYPE = 1202,        /* wrong type of value */
    FIND_UNKNOWN_FIELD = 1203,
    FIND_REQUIRED = 1204,
    FIND_VALUE = 1205,       /* right type, not allowed */
    FIND_ONEOF = 1206,       /* two members of a oneof */
    FIND_REFERENCE = 1301,   /* names something that is not there */
    FIND_CONFLICT = 1401,    /* contradicts another document */
    FIND_DUPLICATE = 1402,   /* the same kind, namespace and name twice */
    FIND_UNSUPPORTED = 1501, /* can mean nothing outside a cluster */
    FIND_NOT_YET = 1601,     /* meaning known, not built yet */
    FIND_DENIED = 1701,      /* beyond the namespaces of the operator */
    /* Warnings; finding_codes.c explains all codes. A number never gets another meaning. */
    FIND_WARNING = 2001,
    FIND_DEPRECATED = 2002,
    FIND_UNREACHABLE = 2003,
    FIND_INI_LITERAL = 2004,
    FIND_NEVER_MATCHES = 2005,
    FIND_ANNOTATION = 2006,
    FIND_ANY_ADDRESS = 2007,
    FIND_POLICY_SKIPPED = 2008,
    FIND_NO_EFFECT = 2010,
    FIND_NO_WORKLOAD = 2101,
    FIND_NO_TARGET = 2102,
    FIND_UNKNOWN_HOST = 2103,
    FIND_DESTINATION_PORT = 2104,
    FIND_EMPTY_SUBSET = 2105,
    FIND_GATEWAY_UNREACHABLE = 2106,
    FIND_UNKNOWN_CALLER = 2107,
    FIND_NO_PROVIDER = 2108,
    FIND_NO_CREDENTIAL = 2109,
    FIND_HOST_NOT_SERVED = 2110,
    FIND_NO_AUTHENTICATION = 2111,
    FIND_WORKLOAD_PORT = 2112,
    FIND_SUBSETS_BYPASSED = 2114,
    FIND_UNDECLARED_PROTOCOL = 2115,
    FIND_TLS_REFUSED = 2116,
    FIND_HOST_AVOIDS_POLICY = 2117,
    FIND_SITE_LEAVES_POLICY = 2118,
    FIND_NOT_ACCEPTED = 2119,
    FIND_NOT_PERMITTED = 2120,
    FIND_ROUTE_CONFLICT = 2201,
    FIND_SELECTOR_CONFLICT = 2202,
    FIND_GATEWAY_CONFLICT = 2203,
    FIND_ENTRY_CONFLICT = 2204,
};

struct finding {
    enum finding_code code;
    enum severity severity;
    bool is_unsafe;
    struct str file;
    unsigned line, column; /* from 1; 0 if unknown */
    unsigned document;     /* from 1 within the file */
    struct str object;     /* "VirtualService shop/reviews", or empty */
    struct str pointer;    /* "/spec/http/0/route", RFC 6901, or empty */
    struct str detail;     /* what is wrong, and what would be right */
    struct str hint;       /* the next step ("did you mean ..."), or empty */
    struct finding *next;
};

struct findings {
    struct arena *arena; /* not owned */
    struct finding *first, *last;
    size_t errors, warnings;
    size_t unsafe; /* those of the warnings that are unsafe */
    bool refuses_unsafe;
    struct str ignored; /* warnings of these codes, separated by commas, are dropped */
    bool full; /* LIMIT_FINDINGS was reached; more are only counted */
    struct finding *scratch; /* what callers past the limit fill in */
};

void findings_init(struct findings *f, struct arena *arena);
/* Turn the unsafe findings into errors, also those that are added later. */
void findings_refuse_unsafe(struct findings *f);
/* Turn an unsafe finding of a list that refuses them into an ordinary warning. */
void findings_tolerate(struct findings *f, struct finding *x);

/* A new finding at the end, its detail printed into the arena; the caller fills in the rest.
 * Never NULL (past the limit a scratch one is returned). */
struct finding *findings_add(struct findings *f, enum finding_code code, enum severity severity,
                             const char *fmt, ...) PRINTF_LIKE(4, 5);
struct finding *findings_scratch(struct findings *f); /* one to fill in, which is not listed */
void findings_take(struct findings *f, const struct finding *x); /* a copy, whose texts live as long */

/* "shop.yaml:41:9: WEFT1203 unknown field "x" in VirtualService shop/reviews, spec.http[0].x: did you mean ..." */
void finding_print(const struct finding *f, struct buf *out);
/* The same without the place in front. */
void finding_print_text(const struct finding *f, struct buf *out);

/* The problem of a document in force that has this unsafe finding, with the command that shows the
 * finding. It does not quote the document. */
void finding_print_unsafe(const struct finding *f, struct str command, struct buf *out);

/* The findings of one severity as a JSON array (the `errors` and `warnings` of a problem). */
void findings_json(const struct findings *f, enum severity severity, struct buf *out);

/* Errors of other codes than this one. */
size_t findings_errors_besides(const struct findings *f, enum finding_code code);

/* The first error as an err (ERR_INVALID), saying how many there are. Returns -1. */
int findings_err(const struct findings *f, struct err *err);
