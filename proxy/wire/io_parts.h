/* What io.c offers to the other files of this folder. */
#pragma once

#include "proxy/wire/io.h"

void io_prepare(struct io *io, struct task *task, unsigned note_shift);
void io_note(struct io *io, unsigned bits);
void io_note_room(struct io *io);
void io_fail(struct io *io, int error);
void io_fail_output(struct io *io, int error);
void io_resume(struct io *io); /* after budget_admits has refused it */
/* How many of bytes_out the peer's host has acknowledged. */
uint64_t io_acknowledged(const struct io *io);
