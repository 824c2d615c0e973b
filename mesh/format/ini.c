/* inih does the parsing; the reader below hands it one line at a time and so knows what inih does
 * not tell: line numbers, where a section starts (inih merges equal neighbours and drops empty
 * ones), and what would be cut or dropped without a word. Inside quotes it hides from inih the
 * characters that end a key or start a comment, as control characters, which no line may hold.
 *
 * The size of inih's line buffer is fixed when the library is built; only Debian's build has a
 * variable for it. So inih gets a longer line without its value, and on_value() puts that back.
 */
#include "mesh/format/ini.h"

#include <ini.h>
#include <string.h>

#include "mesh/base/ascii.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/format/encoding.h"
#include "mesh/format/json.h"
#include "mesh/format/read_budget.h"

/* Limit (Documents): Size of the name of a section in an INI file.
 * If exceeded: The file is refused. */
#define NAME_MAX_BYTES 49 /* inih's bound for section names */

/* Limit (Documents): Size of a key in an INI file, with the blanks before its `=`.
 * If exceeded: The file is refused. */
#define KEY_MAX_BYTES 197 /* with '=', the newline and a NUL, it fills inih's line */

static const char hidden[] = "=:;";
static const char stand_in[] = "\x01\x02\x03"; /* in the same order */

struct reading {
    struct str text; /* whole */
    char *copy;      /* of the text, in which each line is prepared for inih */
    struct str rest; /* lines not given to inih yet */
    struct str line; /* the last one given, without its end */
    size_t value_at; /* in it: where its value begins */
    struct str withheld; /* the end of that line, if it was too long for inih */
    unsigned number;
    struct str file;
    struct arena *arena;
    struct findings *findings;
    struct read_budget *budget;
    struct ini_section *first, *last;
    struct ini_entry *open;       /* what an indented line would continue */
    struct ini_piece *last_piece; /* of it */
    bool has_indented_keys;
    bool failed;
};

static void fail(struct reading *r, enum finding_code code, unsigned column, const char *detail,
                 struct str about)
{
    struct finding *f = about.n ? findings_add(r->findings, code, SEVERITY_ERROR, "%s: \"%.*s\"",
                                               detail, STR_ARG(str_sub(about, 0, 64)))
                                : findings_add(r->findings, code, SEVERITY_ERROR, "%s", detail);

    f->file = r->file;
    f->line = r->number;
    f->column = column;
    f->document = 1;
    r->failed = true;
}

static bool is_comment(struct str s)
{
    return s.n == 0 || s.p[0] == ';' || s.p[0] == '#';
}

struct str ini_cut_comment(struct str s)
{
    bool is_quoted = false;

    for (size_t i = 0; i < s.n; i++) {
        if (is_quoted && s.p[i] == '\\')
            i++;
        else if (s.p[i] == '"')
            is_quoted = !is_quoted;
        else if (!is_quoted && s.p[i] == '#' && i > 0 && ascii_is_blank(s.p[i - 1]))
            return str_trim(str_sub(s, 0, i));
    }
    return s;
}

/* The offset of the comment of a line, or its length. */
static size_t find_comment(struct str line)
{
    const bool is_section = str_starts(str_trim(line), STR("["));
    bool is_quoted = false, may_begin = true;

    for (size_t i = 0; i < line.n; i++) {
        const char c = line.p[i];

        if (is_quoted && c == '\\')
            i++;
        else if (c == '"')
            is_quoted = !is_quoted;
        else if (!is_quoted && may_begin && (c == ';' || c == '#'))
            return i;
        may_begin = ascii_is_blank(c) || (is_section && c == ']');
    }
    return line.n;
}

struct str ini_mask_comments(struct str text, struct arena *a)
{
    char *copy = arena_zalloc(a, text.n + 1);

    if (text.n > 0)
        memcpy(copy, text.p, text.n);
    for (struct str rest = text, line; str_next(&rest, '\n', &line);) {
        for (size_t i = find_comment(line), n; i < line.n; i += MAX(n, (size_t)1)) {
            n = str_utf8(str_sub(line, i, 4));
            if (n == 0)
                copy[line.p + i - text.p] = '?';
        }
    }
    return (struct str){copy, text.n};
}

/* Columns count characters, as those of the other readers do. */
static unsigned column_at(struct str line, size_t at)
{
    unsigned column = 1;

    for (size_t i = 0; i < at && i < line.n; i++)
        column += ((unsigned char)line.p[i] & 0xC0) != 0x80;
    return column;
}

/* "[type name]": starts a section. */
static void start_section(struct reading *r, struct str line)
{
    struct ini_section *s = ARENA_NEW(r->arena, struct ini_section);
    struct str inside = str_sub(line, 1, line.n), name;

    if (!str_cut(&inside, ']', &name)) { /* what follows belongs to it all the same */
        fail(r, FIND_PARSE, 1, "the ']' behind a section's name is missing", STR_NONE);
        name = inside;
        inside = STR_NONE;
    }
    if ((!str_starts(str_trim(name), STR(".")) && !read_budget_add_document(r->budget)) ||
        !read_budget_add_values(r->budget, 1, 0))
        fail(r, FIND_LIMIT, 1, r->budget->problem, STR_NONE);
    if (name.n > NAME_MAX_BYTES)
        fail(r, FIND_LIMIT, 1, "a section's name may have at most 49 bytes", name);
    if (!is_comment(str_trim(inside)))
        fail(r, FIND_PARSE, 1, "nothing but a comment may stand behind a section's name", inside);
    name = str_trim(name);
    s->title = s->type = name;
    for (size_t i = 0; i < name.n; i++) {
        if (ascii_is_blank(name.p[i])) {
            s->type = str_sub(name, 0, i);
            s->name = str_trim(str_sub(name, i, name.n));
            s->name_column = column_at(r->line, (size_t)(s->name.p - r->line.p));
            break;
        }
    }
    if (s->type.n == 0)
        fail(r, FIND_PARSE, 1, "a section needs a name", STR_NONE);
    s->line = r->number;
    s->column = column_at(r->line, (size_t)(name.p - r->line.p));
    s->offset = (size_t)(r->line.p - r->text.p);
    if (r->last)
        r->last->next = s;
    else
        r->first = s;
    r->last = s;
}

/* "name = value", where the name has only letters, '_' and '.'. */
static bool is_plain_setting(struct str line)
{
    size_t i = 0;

    while (i < line.n && (ascii_is_letter(line.p[i]) || line.p[i] == '_' || line.p[i] == '.'))
        i++;
    return i > 0 && str_starts(str_trim(str_sub(line, i, line.n)), STR("="));
}

/* A setting with any name, or the header of a section. */
static bool is_statement(struct str line)
{
    struct str name;

    if (line.n > 1 && line.p[0] == '[')
        return ascii_is_letter(line.p[1]) || line.p[1] == '.';
    return ascii_is_letter(line.p[0]) && str_cut(&line, '=', &name) && !str_has(str_trim(name), ' ');
}

/* Release 0.3.0 refused such a file, so nothing that it accepted changes its meaning. */
static bool has_indented_keys(struct str text)
{
    bool has_value = false;
    struct str line;

    while (str_next(&text, '\n', &line)) {
        struct str trimmed = str_trim(line);

        if (is_comment(trimmed))
            continue;
        if (has_value && ascii_is_blank(line.p[0]) && is_plain_setting(trimmed))
            return true;
        if (!has_value || !ascii_is_blank(line.p[0]))
            has_value = trimmed.p[0] != '[';
    }
    return false;
}

/* Does an indented line continue the open value? */
static bool continues(struct reading *r, struct str trimmed)
{
    const struct ini_entry *e = r->open;
    bool is_deeper = (size_t)(trimmed.p - r->line.p) >= e->key_column;

    if (!is_plain_setting(trimmed))
        return is_deeper || !is_statement(trimmed) ||
               !(r->has_indented_keys || str_is_number(ini_cut_comment(e->text)));
    if (!is_deeper || !e->pieces->next)
        return false;
    fail(r, FIND_PARSE, 1,
         "this may be a setting or part of the value above: indent it like the keys, or put the "
         "value in quotes",
         STR_NONE);
    return true;
}

/* inih takes vertical tabs and the like for blanks, and a line that starts with one as indented. */
static bool has_control(struct str s)
{
    for (size_t i = 0; i < s.n; i++) {
        if (((unsigned char)s.p[i] < 0x20 && s.p[i] != '\t') || s.p[i] == 0x7F)
            return true;
    }
    return false;
}

/* ---- quotes ---- */

/* Hide what lies in quotes from `at` on, up to an unquoted character of `end`, which is returned
 * (or the length). A quote that no other closes is reported if it hides a comment or the end. */
static size_t hide_strings(struct reading *r, char *line, size_t n, size_t at, const char *end)
{
    size_t opened = 0; /* offset + 1 */
    bool hid = false;

    for (; at < n; at++) {
        const char *hit = strchr(hidden, line[at]);

        if (opened && line[at] == '\\' && at + 1 < n) {
            at++;
        } else if (line[at] == '"') {
            opened = opened ? 0 : at + 1;
            hid = false;
        } else if (opened && hit) {
            line[at] = stand_in[hit - hidden];
            hid = true;
        } else if (!opened && strchr(end, line[at])) {
            return at;
        } else if (!opened && line[at] == ';' && at > 0 && ascii_is_blank(line[at - 1])) {
            return n; /* the rest is a comment */
        }
    }
    if (opened && (hid || *end))
        fail(r, FIND_PARSE, column_at(r->line, opened - 1), "this quote is not closed on its line",
             STR_NONE);
    return n;
}

static void hide_value(struct reading *r, char *line, size_t n, size_t at, bool has_strings)
{
    while (at < n && ascii_is_blank(line[at]))
        at++;
    r->value_at = at;
    if (has_strings || (at < n && strchr("\"[{", line[at])))
        (void)hide_strings(r, line, n, at, ""); /* there is no end to find */
}

/* A copy that shows what was hidden. */
static struct str shown(struct reading *r, struct str s)
{
    char *p = arena_alloc(r->arena, s.n + 1);

    for (size_t i = 0; i <= s.n; i++) {
        char c = i < s.n ? s.p[i] : '\0';
        const char *hit = c ? strchr(stand_in, c) : NULL;

        p[i] = hit ? hidden[hit - stand_in] : c;
    }
    return (struct str){p, s.n};
}

/* A value in double quotes has JSON's escapes. False if it is not well-formed. */
static bool unquote(struct reading *r, struct str text, struct str *out)
{
    struct node *n;
    struct err err;

    if (json_read(text, r->arena, &n, &err) != 0 || n->kind != NODE_STRING)
        return false;
    *out = n->text;
    return true;
}

/* ---- lines ---- */

/* The open value has all its lines: what they say together. */
static void close_value(struct reading *r)
{
    struct ini_entry *e = r->open;
    size_t n = 0;
    char *p;

    r->open = NULL;
    if (!e || !e->pieces->next)
        return;
    for (const struct ini_piece *piece = e->pieces; piece; piece = piece->next)
        n += piece->said.n + 1;
    p = arena_alloc(r->arena, n + 1);
    n = 0;
    for (const struct ini_piece *piece = e->pieces; piece; piece = piece->next) {
        if (n && !e->quoted)
            p[n++] = '\n';
        if (piece->said.n)
            memcpy(p + n, piece->said.p, piece->said.n);
        n += piece->said.n;
    }
    p[n] = '\0';
    e->text = (struct str){p, n};
}

static bool value_has_strings(const struct ini_entry *e)
{
    return e->pieces->text.n && strchr("\"[{", e->pieces->text.p[0]);
}

/* Prepare `out`, a copy of the line, for inih. Returns what inih has to see at least of a line with
 * a value, or nothing for another line. */
static struct str look_at(struct reading *r, char *out, size_t n)
{
    struct str line = r->line, trimmed = str_trim(line), least = STR_NONE;
    const size_t indent = trimmed.n ? (size_t)(trimmed.p - line.p) : 0;

    if (str_has(line, '\r'))
        fail(r, FIND_PARSE, 1, "a line must end with LF or CR LF, and not with CR alone", STR_NONE);
    else if (has_control(line))
        fail(r, FIND_PARSE, 1, "control characters are written as JSON escapes in quotes",
             STR_NONE);
    if (is_comment(trimmed))
        return least;
    if (ascii_is_blank(line.p[0]) && r->open && continues(r, trimmed)) {
        hide_value(r, out, n, 0, value_has_strings(r->open));
        r->withheld = (struct str){out + indent, n - indent};
        return STR(" -");
    }
    close_value(r);
    if (trimmed.p[0] == '[') {
        start_section(r, trimmed);
    } else {
        const size_t sign = hide_strings(r, out, n, 0, "=:");

        hide_value(r, out, n, sign + 1, false);
        if (sign < n) {
            least = (struct str){out, sign + 1 - indent};
            r->withheld = (struct str){out + least.n, n - sign - 1};
        }
        if (least.n > KEY_MAX_BYTES + 1)
            fail(r, FIND_LIMIT, 1, "a key may have at most 197 bytes", STR_NONE);
    }
    if (indent < n) { /* or inih would take it for a continuation */
        memmove(out, out + indent, n - indent);
        memset(out + n - indent, ' ', indent);
    }
    return least;
}

/* inih's ini_reader: the next line as fgets gives it, NULL at the end. Of a line that is too long
 * for inih, the value is withheld, and anything else is a comment or is reported. */
static char *next_line(char *out, int room, void *stream)
{
    struct reading *r = stream;
    struct str given, least;
    size_t n;
    char *copy;

    if (read_budget_is_spent(r->budget) || !str_next(&r->rest, '\n', &r->line) || room < 2)
        return NULL;
    r->number++;
    if (str_ends(r->line, STR("\r")))
        r->line.n--;
    copy = r->copy + (r->line.p - r->text.p);
    given = (struct str){copy, r->line.n};
    r->withheld = STR_NONE;
    least = look_at(r, copy, given.n);
    if (given.n <= (size_t)room - 2)
        r->withheld = STR_NONE;
    else if (least.n)
        given = least;
    n = MIN(given.n, (size_t)room - 2);
    memcpy(out, given.p, n);
    out[n] = '\n';
    out[n + 1] = '\0';
    return out;
}

/* Without the comment that may follow: ';' behind a blank. Some versions of inih cut it off
 * continued lines, some do not. Hidden ones are still hidden here. */
static struct str without_comment(struct str s)
{
    for (size_t i = 1; i < s.n; i++) {
        if (s.p[i] == ';' && ascii_is_blank(s.p[i - 1]))
            return str_trim(str_sub(s, 0, i));
    }
    return s;
}

/* One more line of the open value. */
static void add_piece(struct reading *r, struct str text)
{
    struct ini_entry *e = r->open;
    struct ini_piece *p = ARENA_NEW(r->arena, struct ini_piece);
    bool is_first = !e->pieces || e->pieces->text.n == 0;

    if (is_first ? str_starts(text, STR("\"")) : e->quoted)
        text = ini_cut_comment(text);
    p->text = p->said = text;
    p->line = r->number;
    p->column = column_at(r->line, r->value_at);
    if (is_first) {
        e->quoted = text.n && text.p[0] == '"';
        e->line = p->line;
        e->column = p->column;
        e->pieces = p;
    } else {
        r->last_piece->next = p;
    }
    r->last_piece = p;
    if (e->quoted && !unquote(r, text, &p->said))
        fail(r, FIND_PARSE, p->column,
             is_first ? "a value that starts with a quote must be one JSON string"
                      : "a value in quotes goes on in another JSON string",
             STR_NONE); /* a value may have a password */
    else if (p->said.n > LIMIT_INI_VALUE_BYTES)
        fail(r, FIND_LIMIT, p->column, "a value may have at most 65536 bytes in one line", e->key);
    if (is_first)
        e->text = p->said;
    if (!read_budget_add_values(r->budget, 1, p->said.n))
        fail(r, FIND_LIMIT, p->column, r->budget->problem, STR_NONE);
}

static void add_entry(struct reading *r, struct str key, struct str text)
{
    struct ini_section *s = r->last;
    struct ini_entry *e;

    if (!s) {
        fail(r, FIND_PARSE, 1, "a setting stands outside any [section]", key);
        return;
    }
    if (key.n == 0) {
        fail(r, FIND_PARSE, 1, "a setting needs a name before its '='", STR_NONE);
        return;
    }
    e = ARENA_NEW(r->arena, struct ini_entry);
    e->key = key;
    e->key_line = r->number;
    e->key_column = (unsigned)(str_trim(r->line).p - r->line.p + 1);
    if (s->last)
        s->last->next = e;
    else
        s->first = e;
    s->last = e;
    r->open = e;
    add_piece(r, text);
}

/* inih's ini_handler, called with the parts of r->line. */
static int on_value(void *user, const char *section, const char *name, const char *value)
{
    struct reading *r = user;
    const struct str text = r->withheld.p ? str_trim(without_comment(r->withheld)) : str_from(value);

    (void)section; /* cut at 49 bytes; ours is whole */
    if (r->open && ascii_is_blank(r->line.p[0]))
        add_piece(r, shown(r, without_comment(text)));
    else
        add_entry(r, shown(r, str_from(name)), shown(r, text));
    return 1;
}

int ini_read(struct str text, struct str file, struct arena *a, struct ini_section **out,
             struct findings *f)
{
    return ini_read_within(text, file, NULL, a, out, f);
}

int ini_read_within(struct str text, struct str file, struct read_budget *budget, struct arena *a,
                    struct ini_section **out, struct findings *f)
{
    struct reading r = {.file = file, .arena = a, .findings = f, .budget = budget};
    int bad_line;

    if (encoding_check(text, file, f))
        return -1;
    r.text = r.rest = arena_str(a, text); /* with a NUL behind */
    r.copy = mem_alloc(text.n + 1);
    memcpy(r.copy, r.text.p, text.n);
    r.has_indented_keys = has_indented_keys(text);
    bad_line = ini_parse_stream(next_line, &r, on_value, &r);
    mem_free(r.copy);
    close_value(&r);
    if (bad_line != 0 && !r.failed) {
        r.number = bad_line > 0 ? (unsigned)bad_line : 0;
        fail(&r, FIND_PARSE, 1, "this is neither [section] nor name = value", STR_NONE);
    }
    if (r.failed)
        return -1;
    *out = r.first;
    return 0;
}
