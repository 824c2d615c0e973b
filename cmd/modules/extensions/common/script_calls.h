/* Finds the calls in a script that will fail, so that its user learns of them before it runs.
 *
 * Method:  the text is only split into tokens. A name counts as the script's own if it occurs
 *          anywhere other than in a call or in front of a member, so a warning may be missing, but
 *          is hardly ever wrong.
 * Threads: one at a time, as the script.
 */
#pragma once

#include "cmd/modules/extensions/common/script.h"

enum script_call {
    SCRIPT_CALL_IGNORED, /* a method of Envoy's that has no effect */
    SCRIPT_CALL_UNKNOWN, /* a function, library or method that nothing defines */
    SCRIPT_CALL_CLUSTER, /* httpCall() with this constant name, which the caller must judge */
    SCRIPT_CALL_DOTTED,  /* a method that is called with a dot */
    SCRIPT_CALL_IDLE,    /* a function that is named like envoy_on_request, but never called */
    SCRIPT_CALL_ABSENT,  /* get() of a value that only Istio's filters set */
    SCRIPT_CALL_OPTION,  /* an option of httpCall() that has no effect */
};

/* The methods of Envoy's objects that cmd/modules/extensions/proxy/lua has, separated by blanks. */
extern const struct str script_methods;

/* The methods of the object that each of `sources` returns. The last row is empty. */
struct script_object {
    struct str sources, methods;
};
extern const struct script_object script_objects[];

typedef void script_call_fn(void *arg, enum script_call kind, struct str name);

/* Report each name once. `s` is `code`, loaded. */
void script_review_calls(struct script *s, struct str code, script_call_fn *report, void *arg);
/* Report only SCRIPT_CALL_CLUSTER. */
void script_review_clusters(struct str code, script_call_fn *report, void *arg);
