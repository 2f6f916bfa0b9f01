package membership

import (
	"fmt"
	"slices"
)

func (a *apply) revoke(c *Revoke) Result {
	r := Revoked{Name: clip(c.Name, maxWord), Mark: clip(c.Mark, maxWord), Time: a.time}
	same := func(o Revoked) bool { return o.Name == r.Name }
	if len(a.Revoked) >= maxRevoked && !slices.ContainsFunc(a.Revoked, same) {
		return fail("%d names are already revoked; revoke all tokens or change the secret: %w", len(a.Revoked), ErrState)
	}
	a.Revoked = append(slices.DeleteFunc(a.Revoked, same), r)
	text := fmt.Sprintf("all existing tokens were revoked by %s", clip(c.By, maxWord))
	if r.Name != "" {
		text = fmt.Sprintf("the tokens of %q were revoked by %s", r.Name, clip(c.By, maxWord))
	}
	a.tell(Event{Topic: TopicRevoke, Text: text})
	return Result{Events: a.events}
}
