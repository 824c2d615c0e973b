/* The body of an error that has only a status, in the format of RFC 9457. */
#pragma once

struct buf;

#define HTTP_PROBLEM_TYPE "application/problem+json"

void http_problem_write(unsigned status, struct buf *out);
