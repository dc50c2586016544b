/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * Filters out syscalls that no rule can match. The rules' conditions are reduced to at most 32
 * alternatives, each represented by one bit in a mask. A rule can only match if at least one
 * alternative holds. Lookup tables map each of the syscall's values to the alternatives that remain
 * possible. If none remain, the syscall isn't recorded.
 */
#pragma once

#include "joined_host.h"

/* The size of `by_errno`. An out-of-range errno doesn't rule out any alternatives. */
#define ERRNOS_MAX 160
/* The size of `by_choice`. The last entry covers all larger and negative values. */
#define CHOICES_MAX 64
/* A `choice` value that selects the return value instead of an argument. */
#define CHOICE_RESULT 6
/* A `choice` value that selects the message's destination pointer, which may be NULL. */
#define CHOICE_MESSAGE_ADDRESS 7
#define BIT_TESTS_MAX 4
#define PORT_RANGES_MAX 16

/* If none of the bits in `any` are set, only the alternatives in `otherwise` can match. */
struct bit_test {
	u32 any;
	u32 otherwise;
};

/* The alternatives that can match ports `first` through `last`. */
struct port_range {
	u16 first;
	u16 last;
	u32 alternatives;
};

struct value_filter {
	u32 by_errno[ERRNOS_MAX];
	u32 by_choice[CHOICES_MAX];
	struct bit_test bits[BIT_TESTS_MAX];
	struct port_range ports[PORT_RANGES_MAX];
	/* Alternatives that do not depend on a port. */
	u32 without_port;
	/* Alternatives that require a container. */
	u32 in_containers;
	/* Alternatives that do not depend on a path. */
	u32 without_path;
	/* Alternatives that require a transfer to change its socket's peer. */
	u32 with_new_peer;
	/*
	 * Selects the value that indexes `by_choice`: an argument position, a CHOICE_* constant or
	 * ARGUMENT_NONE.
	 */
	s8 choice;
	/* Position of the argument that `bits` tests, or ARGUMENT_NONE. */
	s8 bits_argument;
	/* 1-based index into `path_trigrams`, or 0 if the filter doesn't depend on paths. */
	u16 trigrams;
};

/* Double-buffered: one half is active while the other is populated for the next rule set. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 256);
	__type(key, u32);
	__type(value, struct value_filter);
} value_filters SEC(".maps");

static __always_inline struct value_filter *get_filter(struct scratch *scratch)
{
	u32 index = scratch->call.plan.values - 1;

	return bpf_map_lookup_elem(&value_filters, &index);
}

#define O_ACCMODE 3
#define O_DIRECTORY 0200000
/* The access mode is one-hot encoded in bits 0 through 3, which no other open flag uses. */
#define ACCESS_BITS 0xf
/* A synthetic open flag that is set unless the call definitely opened a directory. */
#define BIT_NOT_DIRECTORY (1U << 4)

/* Returns the input for the bit tests. For opens, this includes the encoded access mode. */
static __always_inline u32 bit_test_input(struct scratch *scratch, s8 position)
{
	u32 flags = syscall_arg(scratch, position), word;

	if (scratch->call.plan.handler != HANDLER_OPEN)
		return flags;

	flags = convert_open_flags(flags);
	word = (flags & ~(ACCESS_BITS | BIT_NOT_DIRECTORY)) | 1U << (flags & O_ACCMODE);
	/* If the open failed, the file type is unknown. */
	return scratch->call.result < 0 || !(flags & O_DIRECTORY) ? word | BIT_NOT_DIRECTORY : word;
}

static __always_inline u32 match_errno(const struct value_filter *filter, s64 result)
{
	u64 error = -result;

	if (result >= 0)
		return filter->by_errno[0];
	return error < ERRNOS_MAX ? filter->by_errno[error] : ~0U;
}

#define MSG_FASTOPEN 0x20000000

/* Returns whether a send connects its socket, whatever user memory now says about its address. */
static __always_inline bool is_fast_open(struct scratch *scratch)
{
	struct call_plan *plan = &scratch->call.plan;
	bool is_single_message = plan->message >= 0 && !(plan->flags & PLAN_MMSG);

	return scratch->call.arguments[is_single_message ? 2 : 3] & MSG_FASTOPEN;
}

static __always_inline u64 read_msg_name(struct scratch *scratch)
{
	void *header = (void *)syscall_arg(scratch, scratch->call.plan.message);
	u64 address = 0;

	if (scratch->call.header_flags & HEADER_COMPAT)
		bpf_probe_read_user(&address, sizeof(u32), header);
	else
		bpf_probe_read_user(&address, sizeof(address), header);
	return address;
}

static __always_inline u64 choice_value(const struct value_filter *filter, struct scratch *scratch)
{
	switch (filter->choice) {
	case CHOICE_RESULT:
		return scratch->call.result;
	case CHOICE_MESSAGE_ADDRESS:
		return is_fast_open(scratch) ?: read_msg_name(scratch);
	default:
		return syscall_arg(scratch, filter->choice);
	}
}

static __always_inline u32 match_choice(const struct value_filter *filter, struct scratch *scratch)
{
	u64 value = choice_value(filter, scratch);

	return filter->by_choice[value < CHOICES_MAX - 1 ? value : CHOICES_MAX - 1];
}

static __always_inline bool depends_on_path(const struct value_filter *filter, u32 alternatives)
{
	return filter->trigrams && !(alternatives & filter->without_path);
}

/* Returns the alternatives that can match, based on what's known before building the record. */
static __always_inline int possible_alternatives(struct scratch *scratch)
{
	struct value_filter *filter = get_filter(scratch);
	u32 mask, word;

	if (!filter)
		return -1;

	mask = match_errno(filter, scratch->call.result);
	if (filter->choice >= 0)
		mask &= match_choice(filter, scratch);
	if (filter->bits_argument >= 0) {
		word = bit_test_input(scratch, filter->bits_argument);
		for (int i = 0; i < BIT_TESTS_MAX; i++) {
			if (!(word & filter->bits[i].any))
				mask &= filter->bits[i].otherwise;
		}
	}

	/* If the path has to be checked anyway, it usually makes the container test unnecessary. */
	if (mask & ~filter->in_containers && depends_on_path(filter, mask))
		return mask;
	if (mask & filter->in_containers && is_definitely_on_host())
		mask &= ~filter->in_containers;
	return mask;
}

static __always_inline void count_filtered(enum filter_reason reason)
{
	u32 zero = 0;
	struct class_counters *counter = bpf_map_lookup_elem(&counters, &zero);

	if (counter)
		counter->filtered[reason]++;
}

/* Returns true, and counts the call as filtered, if no rule can match it. */
static __always_inline bool is_filtered_by_values(struct scratch *scratch)
{
	if (!scratch->call.plan.values)
		return false;
	scratch->call.alternatives = possible_alternatives(scratch);
	if (scratch->call.alternatives)
		return false;
	count_filtered(FILTERED_VALUES);
	return true;
}
