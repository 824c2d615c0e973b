#include "mesh/format/json_writer.h"

#include <math.h>

#include "mesh/base/text.h"
#include "mesh/format/json.h"

struct json_writer json_writer(struct buf *out)
{
    return (struct json_writer){.out = out};
}

static bool is_in_object(const struct json_writer *w)
{
    return w->depth > 0 && !(w->arrays >> w->depth & 1);
}

void json_key(struct json_writer *w, struct str name)
{
    if (!is_in_object(w) || w->has_key)
        w->out->failed = true;
    if (w->needs_comma)
        buf_addc(w->out, ',');
    if (w->indent)
        json_write_break(w->out, w->indent, w->depth);
    buf_json(w->out, name);
    buf_addc(w->out, ':');
    if (w->indent)
        buf_addc(w->out, ' ');
    w->needs_comma = false;
    w->has_key = true;
}

void json_newline(struct json_writer *w)
{
    buf_adds(w->out, w->needs_comma ? ",\n" : "\n");
    w->needs_comma = false;
}

/* Write the comma and the name that precede a value. */
static void begin_value(struct json_writer *w, const char *name)
{
    if (name)
        json_key(w, str_from(name));
    else if (w->needs_comma)
        buf_addc(w->out, ',');
    if (w->indent && w->depth > 0 && !w->has_key)
        json_write_break(w->out, w->indent, w->depth);
    if (is_in_object(w) && !w->has_key)
        w->out->failed = true;
    w->has_key = false;
    w->needs_comma = w->depth > 0;
}

static void begin_container(struct json_writer *w, const char *name, bool is_array)
{
    begin_value(w, name);
    if (w->depth == JSON_WRITER_DEPTH_MAX) {
        w->out->failed = true;
        return;
    }
    buf_addc(w->out, is_array ? '[' : '{');
    w->depth++;
    w->arrays = (w->arrays & ~(UINT64_C(1) << w->depth)) | (uint64_t)is_array << w->depth;
    w->needs_comma = false;
}

void json_object(struct json_writer *w, const char *name)
{
    begin_container(w, name, false);
}

void json_array(struct json_writer *w, const char *name)
{
    begin_container(w, name, true);
}

void json_end(struct json_writer *w)
{
    if (w->depth == 0 || w->has_key) {
        w->out->failed = true;
        return;
    }
    if (w->indent && w->needs_comma) /* it is not empty */
        json_write_break(w->out, w->indent, w->depth - 1);
    buf_addc(w->out, is_in_object(w) ? '}' : ']');
    w->depth--;
    w->needs_comma = w->depth > 0;
}

void json_str(struct json_writer *w, const char *name, struct str value)
{
    begin_value(w, name);
    buf_json(w->out, value);
}

void json_cstr(struct json_writer *w, const char *name, const char *value)
{
    json_str(w, name, str_from(value));
}

void json_str_if(struct json_writer *w, const char *name, struct str value)
{
    if (value.n > 0)
        json_str(w, name, value);
}

void json_strf(struct json_writer *w, const char *name, const char *fmt, ...)
{
    struct buf text;
    va_list ap;

    buf_init(&text, w->out->max);
    va_start(ap, fmt);
    buf_vprintf(&text, fmt, ap);
    va_end(ap);
    json_str(w, name, buf_str(&text));
    w->out->failed |= text.failed;
    buf_done(&text);
}

void json_hex(struct json_writer *w, const char *name, const void *bytes, size_t n)
{
    begin_value(w, name);
    buf_addc(w->out, '"');
    hex_encode(w->out, bytes, n);
    buf_addc(w->out, '"');
}

static void write_time(struct json_writer *w, const char *name, int64_t wall_ms, bool with_ms)
{
    begin_value(w, name);
    buf_addc(w->out, '"');
    time_format(w->out, wall_ms, with_ms);
    buf_addc(w->out, '"');
}

void json_time(struct json_writer *w, const char *name, int64_t wall_ms)
{
    write_time(w, name, wall_ms, false);
}

void json_time_ms(struct json_writer *w, const char *name, int64_t wall_ms)
{
    write_time(w, name, wall_ms, true);
}

void json_strs(struct json_writer *w, const char *name, const struct str *values, size_t count)
{
    json_array(w, name);
    for (size_t i = 0; i < count; i++)
        json_str(w, NULL, values[i]);
    json_end(w);
}

void json_int(struct json_writer *w, const char *name, int64_t value)
{
    char digits[STR_UINT_MAX];

    begin_value(w, name);
    if (value < 0)
        buf_addc(w->out, '-');
    buf_add(w->out, str_of_uint(value < 0 ? 0 - (uint64_t)value : (uint64_t)value, digits));
}

void json_uint(struct json_writer *w, const char *name, uint64_t value)
{
    char digits[STR_UINT_MAX];

    json_raw(w, name, str_of_uint(value, digits));
}

void json_real(struct json_writer *w, const char *name, double value, int decimals)
{
    begin_value(w, name);
    if (!isfinite(value))
        buf_adds(w->out, "null");
    else if (decimals < 0)
        buf_printf(w->out, "%g", value);
    else
        buf_printf(w->out, "%.*f", decimals, value);
}

void json_real_exact(struct json_writer *w, const char *name, double value)
{
    begin_value(w, name);
    if (isfinite(value))
        buf_printf(w->out, "%.17g", value);
    else
        buf_adds(w->out, "null");
}

void json_bool(struct json_writer *w, const char *name, bool value)
{
    json_raw(w, name, value ? STR("true") : STR("false"));
}

void json_flag(struct json_writer *w, const char *name, bool value)
{
    if (value)
        json_bool(w, name, true);
}

void json_null(struct json_writer *w, const char *name)
{
    json_raw(w, name, STR("null"));
}

void json_node(struct json_writer *w, const char *name, const struct node *value)
{
    begin_value(w, name);
    json_write_nested(value, w->indent, w->depth, w->out);
}

void json_raw(struct json_writer *w, const char *name, struct str json)
{
    begin_value(w, name);
    buf_add(w->out, json.n > 0 ? json : STR("null"));
}

struct buf *json_slot(struct json_writer *w, const char *name)
{
    begin_value(w, name);
    return w->out;
}
