-- A claim finds the limits of its endpoint without reading every destination that shares the endpoint.

CREATE INDEX ix_destinations_limiting ON destinations (lower(endpoint))
    WHERE rules ?| '{endpoint_sessions,endpoint_rate}' OR one_session_until IS NOT NULL;
