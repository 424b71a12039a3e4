//! Performs the operations in its arguments, and prints the result of each.

mod player;

fn main() {
    let mut player = player::Player::default();
    for operation in std::env::args().skip(1) {
        println!("{}", player.play(&operation));
    }
}
