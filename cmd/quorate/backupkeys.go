package main

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/quorate-db/quorate/internal/backup"
	"github.com/quorate-db/quorate/internal/textfile"
)

// recipientFlags name the public keys of an encrypted backup.
type recipientFlags struct{ keys, files []string }

func (r *recipientFlags) addTo(cmd *cobra.Command) {
	cmd.Flags().StringArrayVar(&r.keys, "recipient", nil, "encrypt to this public `key` of age; may be repeated")
	cmd.Flags().StringArrayVar(&r.files, "recipients-file", nil, "encrypt to the public keys in this `file`, one in each line; may be repeated")
}

// read returns all recipients. Each flag must name one, so that an unset variable in a script cannot
// turn encryption off.
func (r *recipientFlags) read() (none backup.Recipients, _ error) {
	var all []string
	for _, key := range r.keys {
		if _, err := backup.ParseRecipients(key); err != nil {
			return none, usagef("--recipient: %v", err)
		}
		all = append(all, key)
	}
	for _, path := range r.files {
		text, err := readKeyFile("--recipients-file", path)
		if err != nil {
			return none, err
		}
		if _, err := backup.ParseRecipients(text); err != nil {
			return none, usagef("--recipients-file %s: %v", path, err)
		}
		all = append(all, text)
	}
	if len(all) == 0 {
		return none, nil
	}
	return backup.ParseRecipients(strings.Join(all, "\n"))
}

// readIdentities returns the private keys in files.
func readIdentities(paths []string) (all backup.Identities, _ error) {
	for _, path := range paths {
		text, err := readKeyFile("--identity", path)
		if err != nil {
			return nil, err
		}
		keys, err := backup.ParseIdentities(text)
		if err != nil {
			return nil, usagef("--identity %s: %v", path, err)
		}
		all = append(all, keys...)
	}
	return all, nil
}

func readKeyFile(flag, path string) (string, error) {
	if strings.Contains(path, "AGE-SECRET-KEY-") { // the error of a missing file would print it
		return "", usagef("%s: want the name of a file, not the key itself", flag)
	}
	text, err := textfile.Read(path)
	if err != nil {
		return "", fmt.Errorf("%s: %w", flag, err)
	}
	return string(text), nil
}
