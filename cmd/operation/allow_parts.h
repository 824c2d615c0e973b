/* What the files of weft allow share. Unless it is said otherwise, their functions return -1, or an
 * exit code after telling an error. */
#pragma once

#include "cmd/operation/allow.h"

struct allow {
    struct order order;
    struct call *call; /* of the order; its arena has everything below */
    const struct api_user *user;
    const struct allow_options *options;
    const struct allow_front *front;
    bool removes;
    const struct node *service; /* its description */
    struct str service_name;
    struct str caller_name;  /* for weft explain; empty if the caller was given as a principal */
    struct node *principals; /* a list */
    struct node *policies;   /* the ALLOW policies of this service alone */
    struct node *others;     /* the known callers that a first policy would refuse */
    bool knows_others;
    bool deletes;         /* the changed policy, instead of applying it */
    struct node *changed; /* the documents to apply */
};

/* ---- allow_callers.c ---- */

/* Set `principals` and `caller_name`. A caller whose calls would not have them is refused. */
int allow_find_caller(struct allow *x);
/* Fill `others`. With --keep, those that have certainly called are added to `principals`. */
void allow_find_others(struct allow *x);
const char *allow_remedy_for_others(const struct allow *x);
/* Fail if callers can bypass the policies at a host of the service. Returns an exit code. */
int allow_check_guards(struct allow *x);
/* Before a removal, say so if the caller has used the service. */
void allow_warn_of_use(struct allow *x);
bool allow_has_principal(const struct allow *x, struct str id);
/* Return the server's explanation of the caller's call to the service, or NULL if it has none. */
const struct node *allow_explain_caller(struct allow *x);
