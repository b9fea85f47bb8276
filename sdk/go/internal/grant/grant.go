// Package grant lets both coord and coordtest make a coord.Grant, without a public constructor.
package grant

// A Source answers the methods of coord.Grant.
type Source interface {
	Term() uint64
	Slot() int
	Valid() bool
	Ready()
}

// Grant converts to coord.Grant.
type Grant struct{ source Source }

func New(source Source) *Grant { return &Grant{source} }

func (g *Grant) Source() Source { return g.source }
