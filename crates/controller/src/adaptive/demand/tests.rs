use super::*;

impl Demand {
    /// Ten equal clients with a timeout of 1 s.
    pub(in crate::adaptive) fn equal(total: f64, running: f64) -> Self {
        Self {
            groups: vec![Group {
                clients: 10.0,
                rate: total / 10.0,
            }],
            rates: Vec::new(),
            weight: 1.0,
            clients: 10.0,
            total,
            running,
            excess: 0.0,
            timeout: Some(1.0),
            slow: None,
            counted_share: 1.0,
            is_divided: false,
            has_background: false,
            spares_others: false,
            min_token_rate: MIN_TOKEN_RATE,
            longest_call: 2.0,
        }
    }
}

const QUIET: ClientDemand = ClientDemand {
    session: 0,
    rate: 2.0,
    ended_rate: 2.0,
    running: 1.0,
    excess: 0.0,
};

#[test]
fn the_claims_of_one_client_are_bounded() {
    let mut demands = [
        QUIET,
        ClientDemand {
            rate: 1e6,
            running: 4e9,
            excess: 600.0,
            ..QUIET
        },
    ];
    bound_claims(&mut demands, 4.0, 2.0);
    assert_eq!(
        (demands[1].rate, demands[1].running, demands[1].excess),
        (10.0, 1.0, 0.0)
    );
}

#[test]
fn the_only_client_asks_for_at_most_a_multiple_of_the_usual_rate() {
    let mut demands = [ClientDemand { rate: 1e6, ..QUIET }];
    bound_claims(&mut demands, 30.0, 2.0);
    assert_eq!(demands[0].rate, 122.0);
}

#[test]
fn a_busy_client_keeps_its_ended_calls_and_its_usual_demand() {
    for ended_rate in [500.0, 0.0] {
        let mut demands = [
            QUIET,
            QUIET,
            ClientDemand {
                rate: 500.0,
                ended_rate,
                running: 250.0,
                ..QUIET
            },
        ];
        bound_claims(&mut demands, if ended_rate > 0.0 { 6.0 } else { 504.0 }, 2.0);
        assert_eq!((demands[2].rate, demands[2].running), (500.0, 250.0));
    }
}

#[test]
fn quiet_clients_leave_their_part_of_a_rate_to_busy_ones() {
    let demand = Demand {
        groups: vec![
            Group {
                clients: 9.0,
                rate: 2.0,
            },
            Group {
                clients: 1.0,
                rate: 1000.0,
            },
        ],
        ..Demand::equal(1018.0, 0.0)
    };
    assert!((demand.rate(100.0, 0.1).rate - 82.0).abs() < 0.5);
}
