"""A member's HTTP endpoint for load balancers: `server` listens, and `routes` decides responses."""
