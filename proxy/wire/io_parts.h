/* What io.c offers to the other files of this folder. */
#pragma once

#include "proxy/wire/io.h"

void io_prepare(struct io *io, struct task *task, unsigned note_shift);
void io_note(struct io *io, unsigned bits);
void io_note_room(struct io *io);
void io_fail(struct io *io, int error);
void io_fail_output(struct io *io, int error);
void io_push(struct io *io); /* write now */
