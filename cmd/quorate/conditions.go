package main

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// An empty value is usually a shell variable that was never set. Where it would turn a conditional or
// bounded write into an unconditional one, it is refused.
var (
	// conditionFlags are conditions in every command that has them.
	conditionFlags = []string{"if-match", "if-absent", "revision", "idempotency-key"}
	// boundFlags limit what a command changes or allows.
	boundFlags = map[string][]string{
		"quorate del":          {"start", "end"},
		"quorate import":       {"prefix", "only", "key-template", "records"},
		"quorate restore":      {"prefix"},
		"quorate token create": {"prefix"},
	}
	// fencedCommands write keys, and so send QUORATE_FENCE.
	fencedCommands = []string{"put", "del", "add", "touch", "txn", "lock", "restore", "import"}
)

// refuseEmptyConditions returns an error if a condition, a bound or the fence is given and empty.
func refuseEmptyConditions(cmd *cobra.Command, env lookupEnv) error {
	if fence, ok := env(fenceVariable); ok && fence == "" && slices.Contains(fencedCommands, strings.TrimPrefix(cmd.CommandPath(), "quorate ")) {
		return usagef("%s is empty: set it to a fence, or unset it to write without a lock", fenceVariable)
	}
	for _, name := range slices.Concat(conditionFlags, boundFlags[cmd.CommandPath()]) {
		flag := cmd.Flags().Lookup(name)
		if flag == nil {
			continue
		}
		if flag.Changed && emptyFlag(flag) {
			return usagef("--%s is empty or 0: give it a value, or leave it out", name)
		}
		variable := envPrefix + strings.ToUpper(strings.ReplaceAll(name, "-", "_"))
		if _, ok := env(variable); ok && !flag.Changed && slices.Contains(conditionFlags, name) {
			return usagef("%s is empty: give it a value, or unset it", variable)
		}
	}
	return nil
}

// emptyFlag reports whether a flag has a value that the client takes for "not given".
func emptyFlag(flag *pflag.Flag) bool {
	if list, ok := flag.Value.(pflag.SliceValue); ok {
		return slices.Contains(list.GetSlice(), "")
	}
	return flag.Value.String() == "" || flag.Value.Type() == "uint64" && flag.Value.String() == "0"
}
