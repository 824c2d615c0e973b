#include "cmd/modules/providers/documents/shared_issuers.h"

#include "mesh/kinds/check.h"

/* A claim that names a customer. Its value begins with `prefix`, and the customer's name follows up
 * to the character `end`. Without one, only the whole value names the customer. */
struct owner_claim {
    const char *path; /* with blanks between its names; NULL ends a list */
    const char *prefix;
    char end;
};

/* job_workflow_ref is absent because anybody can call a public workflow, and actor because somebody
 * can be made to start a run in another's repository. Each repository chooses the form of sub. */
static const struct owner_claim github[] = {
    {"repository_id", "", 0},
    {"repository_owner_id", "", 0},
    {"repository_owner", "", 0},
    {"enterprise_id", "", 0},
    {"enterprise", "", 0},
    {"repository", "", '/'},
    {"workflow_ref", "", '/'},
    {"sub", "repo:", '/'},
    {"sub", "repository:", '/'},
    {"sub", "repository_id:", ':'},
    {"sub", "repository_owner:", ':'},
    {"sub", "repository_owner_id:", ':'},
    {0},
};

/* The second half is for people. */
static const struct owner_claim gitlab[] = {
    {"project_id", "", 0},
    {"namespace_id", "", 0},
    {"job_project_id", "", 0},
    {"job_namespace_id", "", 0},
    {"project_path", "", '/'},
    {"namespace_path", "", '/'},
    {"job_project_path", "", '/'},
    {"job_namespace_path", "", '/'},
    {"sub", "project_path:", '/'},
    {"sub", "project_id:", ':'},
    {"sub", "", 0},
    {"email", "", 0},
    {"nickname", "", 0},
    {"preferred_username", "", 0},
    {"groups", "", '/'},
    {"groups_direct", "", '/'},
    {"https://gitlab.org/claims/groups/owner", "", '/'},
    {"https://gitlab.org/claims/groups/maintainer", "", '/'},
    {"https://gitlab.org/claims/groups/developer", "", '/'},
    {0},
};

static const struct owner_claim google[] = {
    {"sub", "", 0},
    {"email", "", 0},
    {"hd", "", 0},
    {"google compute_engine project_id", "", 0},
    {"google compute_engine project_number", "", 0},
    {"google compute_engine instance_id", "", 0},
    {0},
};

static const struct owner_claim microsoft[] = {
    {"sub", "", 0}, {"oid", "", 0}, {"email", "", 0}, {"preferred_username", "", 0}, {0},
};

static const struct owner_claim buildkite[] = {
    {"organization_id", "", 0}, {"organization_slug", "", 0},  {"pipeline_id", "", 0},
    {"cluster_id", "", 0},      {"sub", "organization:", ':'}, {0},
};

static const struct owner_claim terraform[] = {
    {"terraform_organization_id", "", 0},
    {"terraform_organization_name", "", 0},
    {"terraform_project_id", "", 0},
    {"terraform_workspace_id", "", 0},
    {"terraform_full_workspace", "organization:", ':'},
    {"sub", "organization:", ':'},
    {0},
};

static const struct shared_issuer {
    const char *issuer;
    const struct owner_claim *claims;
    const char *advice;
} issuers[] = {
    {"https://token.actions.githubusercontent.com", github, "repository_id or repository_owner_id"},
    {"https://gitlab.com", gitlab, "project_id, namespace_id or groups_direct"},
    {"https://accounts.google.com", google, "hd, email or [google, compute_engine, project_id]"},
    {"accounts.google.com", google, "hd, email or [google, compute_engine, project_id]"},
    /* the tenant of all personal accounts */
    {"https://login.microsoftonline.com/9188040d-6c67-4c5b-b112-36a304b66dad/v2.0", microsoft,
     "oid"},
    {"https://agent.buildkite.com", buildkite, "organization_slug"},
    {"https://app.terraform.io", terraform, "terraform_organization_id"},
    {"https://app.eu.terraform.io", terraform, "terraform_organization_id"},
};

/* Claims whose values the owner of any repository chooses. */
static const char job_claims[] =
    "ref ref_type ref_path ref_protected base_ref head_ref environment environment_protected "
    "deployment_tier event_name pipeline_source workflow repository_visibility project_visibility "
    "runner_environment";

static const struct shared_issuer *find_issuer(struct str issuer)
{
    for (size_t i = 0; i < COUNT(issuers); i++) {
        if (str_eq(issuer, str_from(issuers[i].issuer)))
            return &issuers[i];
    }
    return NULL;
}

static bool has_path(const struct claim_condition *c, const char *path)
{
    struct str rest = str_from(path), name;
    size_t depth = 0;

    while (str_next(&rest, ' ', &name)) {
        if (depth == c->claim_count || !str_eq(name, c->claim[depth++]))
            return false;
    }
    return depth == c->claim_count;
}

/* Does this value of a condition spell out the whole name of a customer? */
static bool names_owner(const struct owner_claim *claim, struct str value)
{
    const struct str prefix = str_from(claim->prefix);

    if (!str_starts(value, prefix))
        return false;
    if (!str_ends(value, STR("*")))
        return true;
    return claim->end && str_has(str_sub(value, prefix.n, value.n), claim->end);
}

/* Does each value of the condition name a customer? */
static bool names_owners(const struct shared_issuer *issuer, const struct claim_condition *c)
{
    for (size_t i = 0; i < c->values_count; i++) {
        const struct owner_claim *claim = issuer->claims;

        while (claim->path && !(has_path(c, claim->path) && names_owner(claim, c->values[i])))
            claim++;
        if (!claim->path)
            return false;
    }
    return true;
}

bool shared_issuer_admits_strangers(struct str issuer, const struct claim_condition *when,
                                    size_t count)
{
    const struct shared_issuer *shared = find_issuer(issuer);

    for (size_t i = 0; shared && i < count; i++) {
        if (names_owners(shared, &when[i]))
            return false;
    }
    return shared != NULL;
}

static bool admits_every_job(const struct claim_condition *when, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        if (identity_provider_is_selective(&when[i]) &&
            !str_has_word(str_from(job_claims), when[i].claim[0]))
            return false;
    }
    return true;
}

static void check_rule(const struct check *c, struct str issuer, const struct node *rule,
                       const struct claim_condition *when, size_t count)
{
    const struct shared_issuer *shared = find_issuer(issuer);

    if (shared && shared_issuer_admits_strangers(issuer, when, count))
        FAIL(c, check_member(rule, "when"), FIND_VALUE,
             "any customer of %s can get a token that fits this rule; add a condition on %s, "
             "without '*'",
             shared->issuer, shared->advice);
    else if (admits_every_job(when, count))
        WARN(c, check_member(rule, "when"),
             "if the issuer is a CI system, a job of any repository can fit this rule; add a "
             "condition on a claim such as repository_id or project_id");
}

void shared_issuer_check(const struct check *c, const struct identity_provider *p)
{
    for (size_t i = 0; i < p->hosts_count; i++)
        check_rule(c, p->issuer, p->hosts[i].node, p->hosts[i].when, p->hosts[i].when_count);
    for (size_t i = 0; i < p->operators_count; i++)
        check_rule(c, p->issuer, p->operators[i].node, p->operators[i].when,
                   p->operators[i].when_count);
}
