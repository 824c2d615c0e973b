/* Compile the users of a Credential into the authorizer that asks for their passwords. */
#include "mesh/compile/parts.h"

#include "mesh/base/hash.h"
#include "mesh/base/text.h"
#include "mesh/kinds/authorization_policy.h"
#include "mesh/kinds/credential.h"
#include "mesh/kinds/kinds.h"

#define PREFIX "Credential " /* of the name of such an authorizer, before NAMESPACE/NAME */

struct str compile_authorizer_name(struct compiler *b, const struct object *policy)
{
    const struct authz_provider *p = ((const struct authorization_policy *)policy->spec)->provider;

    if (p->credential_name.n > 0)
        return arena_printf(&b->tmp, PREFIX "%.*s/%.*s", STR_ARG(policy->meta.ns),
                            STR_ARG(p->credential_name));
    /* A policy must not reach the users of another namespace by such a name. */
    if (str_starts(p->name, STR(PREFIX)))
        return arena_printf(&b->tmp, "'%.*s'", STR_ARG(p->name));
    return p->name;
}

static void copy_users(struct arena *a, const struct credential *from, struct authorizer *to)
{
    uint8_t digest[HASH_BYTES] = {0};

    to->users = ARENA_ARRAY(a, from->users_count, struct password_user);
    to->user_count = from->users_count;
    for (size_t i = 0; i < from->users_count; i++) {
        const struct credential_user *u = &from->users[i];
        const struct str parts[] = {{(char *)digest, sizeof(digest)}, u->password_hash, u->name};

        to->users[i] =
            (struct password_user){arena_str(a, u->name), arena_str(a, u->password_hash)};
        hash_sha256_list(parts, COUNT(parts), digest);
    }
    to->users_digest = arena_hex(a, digest, sizeof(digest));
}

bool compile_password(struct compiler *b, struct arena *a, struct authorizer *to)
{
    struct str name = str_sub(to->name, sizeof(PREFIX) - 1, to->name.n), ns;
    const struct object *o;

    if (!str_starts(to->name, STR(PREFIX)) || !str_cut(&name, '/', &ns))
        return false;
    o = compile_find_object(b, KIND_CREDENTIAL, ns, name);
    to->protocol = AUTHORIZER_PASSWORD;
    to->realm = name;
    if (o && ((const struct credential *)o->spec)->users_count > 0)
        copy_users(a, o->spec, to);
    else
        findings_add(b->f, FIND_REFERENCE, SEVERITY_WARNING,
                     "AuthorizationPolicies ask for a password of %.*s, but it has no users or is "
                     "not given to this host: what they match is refused",
                     STR_ARG(to->name));
    return true;
}
