/* The conditions of an upgrade: their queries, and the table that has them. */
#include "cmd/host/install/upgrade_steps.h"

#include "cmd/host/install/upgrade_query.h"
#include "mesh/document/field_doc.h"
#include "mesh/format/json.h"
#include "mesh/kinds/kinds.h"
#include "test/test.h"

#define MESH                                                                                       \
    "{'status':[{'storage':{'engine':'sqlite'}}],'machine':[{'isStandalone':true}],"               \
    "'tokens':[{'usesLeft':0}],'hosts':[{'name':'a','namespace':'shop','grants':['shop/*']}],"     \
    "'services':[{'namespace':'n','name':'web','ports':[{'protocol':'HTTP'},{}]},"                 \
    "{'namespace':'n','name':'api','ports':[{'protocol':'GRPC'}]}],"                               \
    "'endpoints':[{'service':'n/web.n.svc.local','endpoints':{'workloads':[{},{}]}}],"             \
    "'documents':[{'kind':'Gateway','metadata':{'namespace':'n','name':'g'},"                      \
    "'spec':{'servers':[{},{'tls':{'caCrl':'/a'}}]}}]}"

static struct node *facts_of(const char *quoted, struct arena *a)
{
    char *text = ARENA_ARRAY(a, strlen(quoted) + 1, char);
    struct node *facts = NULL;
    struct err err;

    for (size_t i = 0; quoted[i]; i++)
        text[i] = (char)(quoted[i] == '\'' ? '"' : quoted[i]);
    CHECK_INT(json_read(str_from(text), a, &facts, &err), 0);
    return facts;
}

TEST(a_query_names_the_items_that_pass_all_terms)
{
    static const char *const rows[][2] = {
        {"services ports.protocol=grpc,HTTP2", "n/api"},
        {"services ports.protocol=", "n/web"},
        {"services ports.protocol=TCP", NULL},
        {"endpoints endpoints.workloads#2; services name=web", "n/web"},
        {"endpoints endpoints.workloads#3", NULL},
        {"documents kind=Gateway spec.servers.tls", "Gateway n/g"},
        {"documents kind=Sidecar spec.servers.tls", NULL},
        {"documents spec~absent,CACRL", "Gateway n/g"},
        {"documents metadata~caCrl", NULL},
        {"hosts grants~/*", "a"},
        {"tokens usesLeft", NULL},
        {"if documents kind=Sidecar; services name=web", NULL},
        {"if documents kind=Sidecar; if documents kind=Gateway; services name=web", "n/web"},
        {"if operators role=edit; services name=web", "n/web"},
    };
    struct arena a;

    arena_init(&a);
    for (size_t i = 0; i < COUNT(rows); i++) {
        const struct upgrade_matches m = upgrade_query_run(facts_of(MESH, &a), rows[i][0], &a);

        if (m.lacks_list || m.has_any != (rows[i][1] != NULL) || m.names->count != m.has_any ||
            (m.names->first && !str_eq(m.names->first->text, str_from(rows[i][1]))))
            fail_msg("%s", rows[i][0]);
    }
    arena_done(&a);
}

TEST(a_list_without_terms_names_nothing)
{
    struct upgrade_matches m;
    struct arena a;

    arena_init(&a);
    m = upgrade_query_run(facts_of(MESH, &a), "documents", &a);
    CHECK(m.has_any && m.names->count == 0);
    arena_done(&a);
}

TEST(what_cannot_be_seen_may_apply)
{
    static const struct {
        const char *facts;
        struct upgrade_condition condition;
        enum upgrade_verdict verdict;
    } rows[] = {
        {MESH, {true, "", "documents kind=Gateway"}, UPGRADE_APPLIES},
        {MESH, {false, "", "documents kind=Gateway"}, UPGRADE_MAY_APPLY},
        {MESH, {false, "", "documents kind=Sidecar"}, UPGRADE_DOES_NOT_APPLY},
        {MESH, {false, "", "status; machine isStandalone"}, UPGRADE_APPLIES},
        {MESH,
         {true, "", "operators role=edit"},
         UPGRADE_MAY_APPLY}, /* the role may not list them */
        {"{'machine':[{}]}", {false, "", "status; machine isStandalone"}, UPGRADE_DOES_NOT_APPLY},
        {"{'agent':[{'callsAsService':true}]}",
         {false, "", "hosts services; agent callsAsService"},
         UPGRADE_MAY_APPLY},
    };
    const struct node *names;
    struct arena a;

    arena_init(&a);
    for (size_t i = 0; i < COUNT(rows); i++)
        CHECK_INT(upgrade_judge(&rows[i].condition, facts_of(rows[i].facts, &a), &a, &names),
                  rows[i].verdict);
    arena_done(&a);
}

/* The terms begin with "kind=A,B" if they have a path below spec. */
static void check_fields(struct str terms, struct arena *a)
{
    struct str kinds = STR_NONE, term, kind;
    struct field_place place;
    struct err err;

    while (str_next(&terms, ' ', &term)) {
        size_t end = 0;

        while (end < term.n && !str_has(STR("=~#"), term.p[end]))
            end++;
        if (str_starts(term, STR("kind=")))
            kinds = str_sub(term, end + 1, term.n);
        else if (!str_starts(term, STR("metadata.")))
            CHECK(kinds.n > 0);
        for (struct str rest = kinds; str_next(&rest, ',', &kind);) {
            /* The API serves the Gateway API's kind as Gateway too. */
            if (str_eq(kind, STR("Gateway")) && str_starts(term, STR("spec.listeners")))
                kind = STR("KubernetesGateway");
            CHECK(kind_find(kind));
            if (str_starts(term, STR("spec.")) &&
                field_place_find(arena_printf(a, "%.*s.%.*s", STR_ARG(kind), (int)end, term.p), a,
                                 &place, &err))
                fail_msg("%s", err.text);
        }
    }
}

TEST_WITH_MODULES(every_condition_names_lists_kinds_and_fields_that_exist)
{
    const struct upgrade_step *s;
    struct arena a;
    size_t i = 0;

    arena_init(&a);
    for (; (s = upgrade_step_at(i)); i++) {
        struct str rest = str_from(s->condition->query), terms, list = STR_NONE;

        while (str_next(&rest, ';', &terms)) {
            terms = str_trim(terms);
            if (str_starts(terms, STR("if ")))
                terms = str_sub(terms, strlen("if "), terms.n);
            CHECK(str_next(&terms, ' ', &list));
            CHECK(str_has_word(STR("status documents unsafe services endpoints hosts tokens "
                                   "operators machine agent people listeners clusters extensions"),
                               list));
            if (str_eq(list, STR("documents")))
                check_fields(terms, &a);
        }
    }
    CHECK(i > 0);
    arena_done(&a);
}
