// Package notify decides which messages a notification target gets: one when problems have lasted a minute, one when
// they have been gone for a minute, and one at once for an event. Each target has a record with what has been announced
// and what is not delivered yet. Both change together, so a new leader neither loses nor repeats an announcement.
//
// The functions keep no state. Package health finds the problems, and control/notifier delivers the messages.
package notify
