package coordtest_test

import (
	"context"
	"fmt"

	"coord.invalid/coord"
	"coord.invalid/coord/coordtest"
)

func work(ctx context.Context, grant *coord.Grant) error {
	fmt.Println(grant.Slot(), grant.Term(), grant.Valid())
	grant.Ready()
	<-ctx.Done()
	return context.Cause(ctx)
}

func Example() {
	term := coordtest.NewTerm(context.Background(), 2, 7)
	go func() {
		<-term.Ready
		term.End()
	}()
	err := work(term.Context, term.Grant)
	fmt.Println(term.Grant.Valid(), err)
	// Output:
	// 2 7 true
	// false coord: the term has ended
}
