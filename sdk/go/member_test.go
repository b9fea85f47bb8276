package coord

import "testing"

func TestOnlyTheGroupOfTheProgramsOwnAgentIsRefused(t *testing.T) {
	t.Setenv("COORD_GROUP", "app")
	t.Setenv("COORD_ENDPOINTS", "a:1,b:1")
	t.Setenv("COORD_REFUSE_OWN_GROUP", "1")
	for _, test := range []struct {
		role, group, endpoint string
		refused               bool
	}{
		{"primary", "app", "b:1", true},
		{"", "app", "b:1", false},
		{"primary", "other", "b:1", false},
		{"primary", "app", "c:1", false},
	} {
		t.Setenv("COORD_ROLE", test.role)
		client := &Client{config: Config{Endpoints: []string{test.endpoint}}}
		if err := client.checkAgent(test.group); (err != nil) != test.refused {
			t.Errorf("%+v: got %v", test, err)
		}
	}
}
