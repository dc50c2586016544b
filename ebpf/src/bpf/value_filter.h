/* SPDX-License-Identifier: GPL-2.0-only OR BSD-2-Clause */
/*
 * Filters system calls that no rule can match. A filter has up to 32 alternatives, one for each
 * bit, and a rule can match only if one of the alternatives holds. For each value of a call, a
 * table gives the alternatives that are still possible. If none is left, the call is not recorded.
 */
#pragma once

#include "syscall_state.h"

/* Larger error numbers are not filtered. */
#define ERRNOS_MAX 160
/* The rows of `by_choice`. The last row applies to all larger values and to negative values. */
#define CHOICES_MAX 64
/* A value of `choice` that selects the result of the call instead of an argument. */
#define CHOICE_RESULT 6
/* A value of `choice` that selects the pointer to the message's destination, 0 if it has none. */
#define CHOICE_MESSAGE_ADDRESS 7
#define BIT_TESTS_MAX 4
#define PORT_RANGES_MAX 16

/* The alternatives that are possible if none of the bits `any` is set. */
struct bit_test {
	u32 any;
	u32 otherwise;
};

/* The alternatives that are possible for ports from `first` to `last` inclusive. */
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
	s8 choice;
	s8 bits_argument;
	/* Index in `path_trigrams` plus 1; 0 if the filter does not depend on paths. */
	u16 trigrams;
};

/* The filters. One half of the map is active while the other half is written for the next rules. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 256);
	__type(key, u32);
	__type(value, struct value_filter);
} value_filters SEC(".maps");

static __always_inline struct value_filter *filter_of(struct scratch *scratch)
{
	u32 place = scratch->call.plan.values - 1;

	return bpf_map_lookup_elem(&value_filters, &place);
}

#define O_ACCMODE 3
#define O_DIRECTORY 0200000
/* The access mode is stored as one of the bits 0 to 3, which no open flag uses. */
#define ACCESS_BITS 0xf
#define BIT_NO_DIRECTORY (1U << 4)

/* Returns the argument whose bits are tested. For opens, it also has a bit for the access mode. */
static __always_inline u32 word_of_bits(struct scratch *scratch, s8 position)
{
	u32 flags = argument_of(scratch, position), word;

	if (scratch->call.plan.handler != HANDLER_OPEN)
		return flags;

	flags = converted_open_flags(flags);
	word = (flags & ~(ACCESS_BITS | BIT_NO_DIRECTORY)) | 1U << (flags & O_ACCMODE);
	/* After a failed open the type of the file is unknown. */
	return scratch->call.result < 0 || !(flags & O_DIRECTORY) ? word | BIT_NO_DIRECTORY : word;
}

static __always_inline u32 left_by_errno(const struct value_filter *filter, s64 result)
{
	u64 error = result < 0 ? -result : 0;

	return error < ERRNOS_MAX ? filter->by_errno[error] : ~0U;
}

static __always_inline u64 address_of_message(struct scratch *scratch)
{
	void *header = (void *)argument_of(scratch, scratch->call.plan.message);
	u64 address = 0;

	if (scratch->call.header_flags & HEADER_COMPAT)
		bpf_probe_read_user(&address, sizeof(u32), header);
	else
		bpf_probe_read_user(&address, sizeof(address), header);
	return address;
}

static __always_inline u64 chosen_value(const struct value_filter *filter, struct scratch *scratch)
{
	switch (filter->choice) {
	case CHOICE_RESULT:
		return scratch->call.result;
	case CHOICE_MESSAGE_ADDRESS:
		return address_of_message(scratch);
	default:
		return argument_of(scratch, filter->choice);
	}
}

static __always_inline u32 left_by_choice(const struct value_filter *filter,
					  struct scratch *scratch)
{
	u64 value = chosen_value(filter, scratch);

	return filter->by_choice[value < CHOICES_MAX - 1 ? value : CHOICES_MAX - 1];
}

/*
 * Returns the alternatives that are possible, from the values that are known before the record is
 * built.
 */
static __always_inline int possible_alternatives(struct scratch *scratch)
{
	struct value_filter *filter = filter_of(scratch);
	u32 left, word;

	if (!filter)
		return -1;

	left = left_by_errno(filter, scratch->call.result);
	if (filter->choice >= 0)
		left &= left_by_choice(filter, scratch);
	if (filter->bits_argument >= 0) {
		word = word_of_bits(scratch, filter->bits_argument);
		for (int i = 0; i < BIT_TESTS_MAX; i++) {
			if (!(word & filter->bits[i].any))
				left &= filter->bits[i].otherwise;
		}
	}

	if (left & filter->in_containers && is_certainly_on_host())
		left &= ~filter->in_containers;
	return left;
}

static __always_inline void count_filtered(enum filtered reason)
{
	u32 zero = 0;
	struct class_counters *counter = bpf_map_lookup_elem(&counters, &zero);

	if (counter)
		counter->filtered[reason]++;
}

/* Returns whether no rule can match the call, and counts it as filtered. */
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
