#include "cmd/cli/command.h"

#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "cmd/cli/call.h"
#include "cmd/cli/table.h"
#include "cmd/common/tell.h"
#include "mesh/base/buf.h"
#include "mesh/os/log.h"

static const struct flag help_flag = {"help", 'h', FLAG_SWITCH, NULL, "Print this help."};

static const struct flag *find_flag(const struct command *c, struct str name, char letter)
{
    for (size_t i = 0; i < c->flag_count; i++) {
        const struct flag *f = &c->flags[i];

        if (letter ? f->letter == letter : str_eq(str_from(f->name), name))
            return f;
    }
    if (letter ? letter == help_flag.letter : str_eq(name, STR("help")))
        return &help_flag;
    return NULL;
}

static int unknown_flag(const struct command *c, const char *given, struct str name,
                        struct err *err)
{
    const struct flag *near = NULL;
    size_t best = 3;

    for (size_t i = 0; name.n && i < c->flag_count; i++) {
        size_t d = str_distance(str_from(c->flags[i].name), name, best);

        if (d < best) {
            best = d;
            near = &c->flags[i];
        }
    }
    if (near)
        return err_set(err, ERR_INVALID, "unknown flag %s: did you mean --%s? (weft %s --help)",
                       given, near->name, c->name);
    return err_set(err, ERR_INVALID, "unknown flag %s (see weft %s --help)", given, c->name);
}

static int take(struct args *out, const struct flag *f, const char *value, struct err *err)
{
    for (size_t i = 0; i < out->given_count && f->kind != FLAG_REPEATED; i++) {
        if (out->given[i].flag == f)
            return err_set(err, ERR_INVALID, "--%s is given twice", f->name);
    }
    if (out->given_count == ARGS_MAX)
        return err_set(err, ERR_LIMIT, "more than %d flags", ARGS_MAX);
    out->given[out->given_count].flag = f;
    out->given[out->given_count++].value = value;
    return 0;
}

/* One flag at argv[*i]; *i is moved over its value. */
static int parse_flag(const struct command *c, int argc, char **argv, int *i, struct args *out,
                      struct err *err)
{
    const char *arg = argv[*i];
    bool is_long = arg[1] == '-';
    struct str name = str_from(arg + (is_long ? 2 : 1)), head = name;
    const char *value = NULL;
    const struct flag *f;

    if (is_long) {
        struct str rest = name;

        if (str_cut(&rest, '=', &head))
            value = rest.p;
        else
            head = name;
        f = find_flag(c, head, 0);
    } else {
        f = find_flag(c, STR_NONE, name.p[0]);
        if (name.n > 1)
            value = name.p + (name.p[1] == '=' ? 2 : 1);
    }
    if (!f)
        return unknown_flag(c, arg, is_long ? head : STR_NONE, err);
    if (f->kind == FLAG_SWITCH) {
        if (value)
            return err_set(err, ERR_INVALID, "--%s takes no value", f->name);
        return take(out, f, "", err);
    }
    if (!value) {
        if (*i + 1 >= argc)
            return err_set(err, ERR_INVALID, "--%s needs a value: --%s %s", f->name, f->name,
                           f->value);
        value = argv[++*i];
    }
    return take(out, f, value, err);
}

int args_parse(const struct command *c, int argc, char **argv, struct args *out, struct err *err)
{
    bool flags = true;

    *out = (struct args){.command = c, .user = call_user};
    for (int i = 0; i < argc; i++) {
        const char *arg = argv[i];

        if (flags && strcmp(arg, "--") == 0) {
            flags = false;
        } else if (flags && arg[0] == '-' && arg[1]) {
            if (parse_flag(c, argc, argv, &i, out, err))
                return -1;
        } else if (out->rest_count == ARGS_MAX) {
            return err_set(err, ERR_LIMIT, "more than %d arguments", ARGS_MAX);
        } else {
            out->rest[out->rest_count++] = arg;
        }
    }
    if (args_has(out, "help"))
        return 0;
    if (args_has(out, "context") && (args_has(out, "socket") || args_has(out, "agent")))
        return err_set(err, ERR_INVALID, "--context and --%s exclude each other",
                       args_has(out, "socket") ? "socket" : "agent");
    if (out->rest_count < c->rest_min)
        return err_set(err, ERR_INVALID, "too few arguments: weft %s %s", c->name, c->usage);
    if (out->rest_count > c->rest_max)
        return err_set(err, ERR_INVALID, "unexpected argument \"%s\": weft %s %s",
                       out->rest[c->rest_max], c->name, c->usage);
    return 0;
}

/* Is `value` one of the words of "a|b|c"? */
static bool is_choice(const char *choices, const char *value)
{
    struct str rest = str_from(choices), word;

    while (str_next(&rest, '|', &word)) {
        if (str_eq(word, str_from(value)))
            return true;
    }
    return false;
}

static int refuse_choice(const struct flag *f, const char *value, struct err *err)
{
    struct str rest = str_from(f->value), word;
    struct buf list;

    buf_init(&list, ERR_TEXT_MAX);
    while (str_next(&rest, '|', &word))
        buf_printf(&list, "%s%.*s", !list.n ? "" : rest.n ? ", " : " or ", STR_ARG(word));
    (void)err_set(err, ERR_INVALID, "--%s %s: write %.*s", f->name, value, STR_ARG(buf_str(&list)));
    buf_done(&list);
    return -1;
}

static int check_value(const struct flag *f, const char **value, struct err *err)
{
    const char *synonym = strcmp(*value, "text") == 0    ? "table"
                          : strcmp(*value, "table") == 0 ? "text"
                                                         : *value;

    if (f->kind == FLAG_SWITCH)
        return 0;
    if (!**value && strcmp(f->value, "TEXT") != 0 && !strstr(f->value, "[,...]"))
        return err_set(err, ERR_INVALID, "--%s is empty: --%s %s", f->name, f->name, f->value);
    if (f->value[strspn(f->value, "abcdefghijklmnopqrstuvwxyz|")] || is_choice(f->value, *value))
        return 0;
    if (strcmp(*value, "wide") == 0) { /* a command without further columns only folds no row */
        synonym = is_choice(f->value, "table") ? "table" : "text";
        table_stop_folding();
    }
    if (!is_choice(f->value, synonym))
        return refuse_choice(f, *value, err);
    *value = synonym;
    return 0;
}

int args_check(struct args *a, struct err *err)
{
    /* Where --context exists, each of these flags chooses whom to call. */
    bool has_choice = find_flag(a->command, STR("context"), 0) != NULL;

    for (size_t i = 0; i < a->given_count; i++) {
        if (check_value(a->given[i].flag, &a->given[i].value, err))
            return -1;
    }
    for (size_t i = 0; i < a->rest_count; i++) {
        if (!*a->rest[i] && (i < 2 || !strstr(a->command->usage, "-- COMMAND"))) /* the others are that command's */
            return err_set(err, ERR_INVALID, "an argument is empty: weft %s %s", a->command->name,
                           a->command->usage);
    }
    if (has_choice && args_has(a, "agent"))
        args_warn(a, "socket", "with --agent");
    return 0;
}

/* Returns whether one of the flags is given. */
static bool print_ineffective(const struct args *a, const char *names, const char *where, bool is_warning)
{
    bool found = false;

    for (size_t i = 0; i < a->given_count; i++) {
        const char *name = a->given[i].flag->name;

        if (str_has_word(str_from(names), str_from(name))) {
            tell(&a->user, is_warning ? TELL_WARNING : TELL_ERROR, "--%s has no effect %s", name, where);
            found = true;
        }
    }
    return found;
}

bool args_refuse(const struct args *a, const char *names, const char *where)
{
    return print_ineffective(a, names, where, false);
}

void args_warn(const struct args *a, const char *names, const char *where)
{
    (void)print_ineffective(a, names, where, true);
}

/* Code that commands share may ask for a flag that only some of them have. */
static bool is_flag_name(const struct args *a, const char *name)
{
    const struct command *c = a->command;

    for (size_t i = 0; c && !find_flag(c, str_from(name), 0); i++)
        c = a->command_at(i);
    return c != NULL;
}

const char *args_nth(const struct args *a, const char *name, size_t n)
{
    assert(!a->command_at || !*name || is_flag_name(a, name)); /* CALL_NO_FLAG is empty */
    for (size_t i = 0; i < a->given_count; i++) {
        if (strcmp(a->given[i].flag->name, name) == 0 && n-- == 0)
            return a->given[i].value;
    }
    return NULL;
}

bool args_has(const struct args *a, const char *name)
{
    return args_nth(a, name, 0) != NULL;
}

const char *args_text(const struct args *a, const char *name, const char *otherwise)
{
    const char *value = args_nth(a, name, 0);

    return value ? value : otherwise;
}

bool args_wants_json(const struct args *a, bool *is_json)
{
    const char *form = args_text(a, "output", "text");

    *is_json = strcmp(form, "json") == 0;
    if (*is_json || strcmp(form, "text") == 0 || strcmp(form, "table") == 0)
        return true;
    fprintf(stderr, "weft: -o %s: write text or json\n", form);
    return false;
}

const char *args_path(const struct args *a, const char *flag, const char *variable,
                      const char *otherwise)
{
    const char *value = args_nth(a, flag, 0);

    if (!value)
        value = getenv(variable);
    return value && *value ? value : otherwise;
}

bool args_path_is_default(const struct args *a, const char *flag, const char *variable)
{
    return !*args_path(a, flag, variable, "");
}

const char *command_start_hint(const char *unit, const char *otherwise)
{
    static const char *const places[] = {"/etc/systemd/system", "/usr/local/lib/systemd/system",
                                         "/usr/lib/systemd/system", "/lib/systemd/system"};
    static char hint[128];
    char path[256];

    if (access("/run/systemd/system", F_OK))
        return otherwise; /* systemd does not run this host: sd_booted(3) */
    for (size_t i = 0; i < COUNT(places); i++) {
        (void)snprintf(path, sizeof(path), "%s/%s.service", places[i], unit);
        if (access(path, F_OK))
            continue;
        (void)snprintf(hint, sizeof(hint), "systemctl enable --now %s", unit);
        return hint;
    }
    return otherwise;
}

int command_failed(const struct err *err)
{
    struct buf b;

    buf_init(&b, ERR_TEXT_MAX + 16);
    buf_printf(&b, "weft: %s", err->text);
    log_tell(LOG_ERROR, buf_str(&b));
    buf_done(&b);
    return command_exit_code(err);
}

int command_usage_error(const char *text)
{
    fprintf(stderr, "weft: %s\n", text);
    return EXIT_USAGE;
}
