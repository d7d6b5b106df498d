"""Real applications, each installed as its documentation describes, with a client and a scheduled job."""
